"""Reading an inventory with Ansible's own commands, from kbootstrap's Python environment.

They run without the user's settings, so that the result does not depend on the working directory: no ansible.cfg, no
third-party plugins, and `group_vars` and `host_vars` only next to the inventory. Dynamic inventories are not run.
"""

import os
import platform
import re
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.errors import CommandFailed

_SETTINGS = {
    "LC_ALL": "C.UTF-8",  # Ansible refuses to run with another encoding
    "PYTHONWARNINGS": "ignore",
    "ANSIBLE_NOCOLOR": "1",
    "ANSIBLE_INVENTORY_ENABLED": "yaml,ini",
    "ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED": "1",
    "ANSIBLE_TRANSFORM_INVALID_GROUP_CHARS": "ignore",
}
_REINSTALL = "reinstall kbootstrap, which brings ansible-core: `uv tool install --reinstall .` in a checkout"
_TIMEOUT = 120
_MESSAGE = re.compile(r"^\[(WARNING|ERROR)\]: (.*)$", re.MULTILINE)
"""The first line of a message. Later lines may quote the file, including passwords."""
VAULT = "$ANSIBLE_VAULT"
"""The prefix of vault-encrypted text."""


class AnsibleFailed(Exception):
    """An Ansible command failed; `messages` has the first line of each of its messages."""

    def __init__(self, messages: Sequence[str]) -> None:
        super().__init__("; ".join(messages))
        self.messages = messages


@dataclass(frozen=True, slots=True)
class Ansible:
    """Runs Ansible's commands. `home` is an empty directory for their settings; `vault` has the vault arguments."""

    home: Path
    vault: tuple[str, ...] = ()

    def inventory(
        self, sources: Sequence[Path], limit: str | None, *, variable_dirs: bool = True
    ) -> tuple[str, list[str]]:
        """Return the output and warnings of `ansible-inventory --list` for these sources. Raises AnsibleFailed."""
        named = [f"--inventory={source}" for source in sources]
        output = self.home / "listing.json"  # on standard output, ansible-core 2.22 masks what is from vaults
        arguments = ["--list", f"--output={output}", f"--playbook-dir={self.home}", *named, *self.vault]
        if limit is not None:
            arguments.append(f"--limit={limit}")
        settings = {"ANSIBLE_INVENTORY_PLUGIN_EXTS": f".yml,.yaml,{sources[0].suffix}"}  # YAML may have any name
        if not variable_dirs:
            settings["ANSIBLE_VARS_ENABLED"] = ""
        result = self._run("ansible-inventory", arguments, settings)
        warnings = [text for kind, text in _MESSAGE.findall(result.stderr) if kind == "WARNING"]
        return output.read_text(encoding="utf-8", errors="replace"), warnings

    def decrypt(self, texts: Sequence[str]) -> list[str | None]:
        """Decrypt vault texts; the result is None for each one that the passwords do not unlock."""
        files = [self.home / f"vault-{number}" for number in range(len(texts))]
        for file, text in zip(files, texts, strict=True):
            file.write_text(text, encoding="utf-8")
        with suppress(AnsibleFailed):
            self._run("ansible-vault", ["decrypt", *self.vault, *map(str, files)], {})
        plain = [file.read_text(encoding="utf-8") for file in files]
        return [None if text.startswith(VAULT) else text for text in plain]

    def _run(
        self, program: str, arguments: Sequence[str], settings: dict[str, str]
    ) -> subprocess.CompletedProcess[str]:
        configuration = self.home / "ansible.cfg"
        configuration.touch()
        own = {"ANSIBLE_CONFIG": configuration, "ANSIBLE_HOME": self.home, "ANSIBLE_VARS_PLUGINS": self.home}
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ANSIBLE_")}
        command = [str(Path(sys.executable).with_name(program)), *arguments]
        try:
            result = subprocess.run(
                command, capture_output=True, encoding="utf-8", errors="replace", timeout=_TIMEOUT, check=False,
                env=environment | _SETTINGS | {name: str(path) for name, path in own.items()} | settings,
            )  # fmt: skip
        except OSError as error:
            raise CommandFailed(f"{command[0]} cannot be run: {error.strerror}", hint=_REINSTALL) from None
        except subprocess.TimeoutExpired:
            raise CommandFailed(f"{program} timed out after {_TIMEOUT} s") from None
        if result.returncode and result.stderr.startswith("Traceback"):  # before it has read anything
            raise CommandFailed(
                f"{program} does not start on Python {platform.python_version()}",
                output=result.stderr.splitlines()[-1],
                hint=_REINSTALL,
            )
        if result.returncode:
            raise AnsibleFailed([text for _, text in _MESSAGE.findall(result.stderr)] or [f"{program} failed"])
        return result
