"""The source of an import: a file or directory that Ansible reads, or the output of `ansible-inventory`."""

import codecs
import json
import re
from collections import Counter
from dataclasses import dataclass
from math import prod
from pathlib import Path

from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.model.ansible.commands import Ansible, AnsibleFailed
from kbootstrap.model.ansible.errors import VARIABLE_DIRS, explain, is_dir, reject_unicode_spaces, variable_files
from kbootstrap.model.ansible.listing import Listing, is_listing, parse_listing
from kbootstrap.model.ansible.variables import Notes
from kbootstrap.model.yaml.document import is_secret, read_text
from kbootstrap.private import private_dir

MAX_BYTES = 64 * 2**20
"""The size limit for Ansible's output, which repeats every group's variables for each host."""
MAX_HOSTS = 10_000
"""The maximum number of hosts that the ranges on one line may expand to."""
_RANGE = re.compile(r"\[(\d+):(\d+)")
_BYTE_ORDER_MARKS = (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
_KNOWN_WARNINGS = ("Found both group and host with same name",)
_ENCRYPTED = "__ansible_vault"
"""The key under which Ansible prints a single value that is encrypted."""
_KUBESPRAY = "k8s_cluster"
"""A group of all nodes that kubespray creates at run time, with variables in `group_vars`."""
_NO_PASSWORD = "no vault secrets found"  # noqa: S105 - Ansible's message


@dataclass(frozen=True, slots=True)
class Source:
    """An inventory to import. `piped` is the text from standard input; `vault` has Ansible's vault arguments."""

    path: Path
    piped: str | None = None
    vault: tuple[str, ...] = ()
    limit: str | None = None

    @property
    def name(self) -> str:
        """The inventory's name in messages: its path, or "standard input"."""
        return str(self.path) if self.piped is None else "standard input"

    def reads(self, path: Path) -> bool:
        """Whether a file, or its link target, is part of the inventory and so must not be overwritten."""
        if self.piped is not None:
            return False
        inside = self.path.rglob("*") if is_dir(self.path) else ()
        files = (self.path, *inside, *variable_files(self.path))
        return _identity(path) in {_identity(file) for file in files} - {None}

    def read(self, notes: Notes) -> Listing:
        """Return the groups and host variables of the Ansible inventory. Raises InvalidInput."""
        text = self.piped
        if text is None and not is_dir(self.path):
            text = read_text(self.path, at_most=MAX_BYTES, if_missing="an Ansible inventory, such as hosts.ini")
        if text is None or (self.piped is None and not is_listing(text)):
            _reject_huge_ranges(text or "", self.path)
            reject_unicode_spaces(text or "", self.path)
            with private_dir() as home:
                return self._read_with_ansible(text, Ansible(home, self.vault), notes)
        if self.limit is not None:
            raise InvalidInput("--limit does not apply to ansible-inventory's output: pass it to ansible-inventory")
        try:
            return parse_listing(text)
        except ValueError as error:
            raise InvalidInput(f"{self.name}: {error}") from None

    def _read_with_ansible(self, text: str | None, ansible: Ansible, notes: Notes) -> Listing:
        """Read the inventory through Ansible."""
        path = self.path.absolute()
        if text is not None and self.path.read_bytes().startswith(_BYTE_ORDER_MARKS):
            path = _as_utf8(path, text, ansible.home)
        try:
            listing = self._list_sources([path], ansible, notes)
            nodes = listing.hosts_of("kube_control_plane", "kube_node")
            if _KUBESPRAY not in listing.groups and any(file.stem == _KUBESPRAY for file in variable_files(path)):
                group = ansible.home / "nodes.yml"
                group.write_text(json.dumps({_KUBESPRAY: {"hosts": dict.fromkeys(nodes)}}), encoding="utf-8")
                listing = self._list_sources([path, group], ansible, notes)
        except AnsibleFailed as failed:
            raise explain([line.replace(str(path), str(self.path)) for line in failed.messages], self.path) from None
        return _decrypt_values(listing, ansible)

    def _list_sources(self, sources: list[Path], ansible: Ansible, notes: Notes) -> Listing:
        """Run `ansible-inventory --list`, skipping `group_vars` and `host_vars` if their vault password is missing."""
        try:
            printed, warnings = ansible.inventory(sources, self.limit)
        except AnsibleFailed as failed:
            if _NO_PASSWORD not in failed.messages[-1]:
                raise
            printed, warnings = ansible.inventory(sources, self.limit, variable_dirs=False)
            directories = " and ".join(VARIABLE_DIRS)
            text = f"{directories} were not read: a file there is encrypted, --vault-password-file FILE opens it"
            notes.unread[text] = 1
        notes.unread |= Counter({f"Ansible: {text}": 1 for text in warnings if not text.startswith(_KNOWN_WARNINGS)})
        return parse_listing(printed)


def _identity(path: Path) -> tuple[int, int] | None:
    try:
        stat = path.stat()
    except OSError:
        return None
    return stat.st_dev, stat.st_ino


def _reject_huge_ranges(text: str, path: Path) -> None:
    """Reject ranges such as [1:99999999], which Ansible would expand until it runs out of memory."""
    for number, line in enumerate(text.splitlines(), 1):
        if prod(float(last) - float(first) + 1 for first, last in _RANGE.findall(line)) > MAX_HOSTS:
            raise InvalidInput(
                f"{path} cannot be read",
                [Problem(f"this line expands to more than {MAX_HOSTS} hosts", str(path), number)],
            )


def _as_utf8(path: Path, text: str, home: Path) -> Path:
    """Copy an inventory that has a byte-order mark (from Windows) as plain UTF-8 for Ansible; return the copy."""
    directory = home / "inventory"
    directory.mkdir()
    for name in VARIABLE_DIRS:
        (directory / name).symlink_to(path.parent / name)
    copy = directory / path.name
    copy.write_text(text, encoding="utf-8")
    return copy


def _decrypt_values(listing: Listing, ansible: Ansible) -> Listing:
    """Decrypt inline vault values, except passwords, which the import does not need."""
    encrypted = [
        (variables, name, value[_ENCRYPTED])
        for variables in listing.variables.values()
        for name, value in variables.items()
        if isinstance(value, dict) and _ENCRYPTED in value and not is_secret((name,))
    ]
    if encrypted and ansible.vault:
        plain = ansible.decrypt([text for *_, text in encrypted])
        for (variables, name, _), text in zip(encrypted, plain, strict=True):
            variables[name] = variables[name] if text is None else text
    return listing
