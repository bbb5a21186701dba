"""Errors for inventories that Ansible cannot read: they locate the fault but never quote a possible password."""

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.model.ansible.commands import VAULT
from kbootstrap.model.yaml.document import read_text, unicode_space_hint, with_excerpt, with_syntax_hint
from kbootstrap.model.yaml.nodes import Malformed, parse

VARIABLE_DIRS = ("group_vars", "host_vars")
"""The directories next to an inventory that hold group and host variables."""

_SOURCE = "Completely failed to parse inventory source "
_BAD_YAML = "YAML parsing failed"
_REASON = re.compile(r"Failed to parse inventory with '(\w+)' plugin: (?:Failed to parse inventory: )?(.*)")
_YAML = re.compile(r"---|\{|[^\s\[=]+:(\s|$)")
"""How a YAML inventory begins: a group, not `[group]` or `host:22 key=value`."""
_QUOTED = re.compile(r"""#.*|'[^']*'|"[^"]*\"""")
"""Comments and quoted strings, which may contain any character."""
_DYNAMIC = re.compile(r"\A#!|^plugin:", re.MULTILINE)


def explain(messages: Sequence[str], source: Path) -> InvalidInput:
    """Return an error that explains why Ansible could not read the inventory `source`, given Ansible's messages."""
    failed = next((Path(entry.removeprefix(_SOURCE)) for entry in messages if entry.startswith(_SOURCE)), None)
    if failed is None:
        problems = _problems_with_variables(source) if _BAD_YAML in messages[-1] else []
        return InvalidInput(f"{source} cannot be read", problems or [Problem(messages[-1])])
    if failed.is_dir():
        return InvalidInput(f"{failed} contains no inventory")
    text = read_text(failed)
    if text.startswith(VAULT):
        hint = "pass --vault-password-file FILE to import it, or read it with ansible-vault view"
        return InvalidInput(f"{failed} is encrypted", hint=hint)
    if _DYNAMIC.search(text):
        hint = f"to run it: ansible-inventory -i {failed} --list | kbootstrap inventory import -"
        return InvalidInput(f"{failed} is a dynamic inventory, which is not run", hint=hint)
    reasons = {match[1]: match[2] for entry in messages if (match := _REASON.fullmatch(entry))}
    if _is_yaml(text):
        reason = reasons.get("yaml", messages[-1]).partition(", found ")[0]
        hint = "a group has hosts, vars and children, and a host has variables: check the indentation"
        problems = _yaml_problems(text, failed) or [Problem(reason, str(failed), hint=hint)]
    else:
        problems = [_ini_problem(reasons.get("ini", messages[-1]), text, failed)]
    return InvalidInput(f"{failed} is not an Ansible inventory", problems)


def reject_unicode_spaces(text: str, path: Path) -> None:
    """Reject Unicode spaces in an INI inventory: Ansible treats them as letters, which joins two words."""
    if _is_yaml(text):
        return
    lines = text.splitlines()
    plain = [_QUOTED.sub(lambda match: "x" * len(match[0]), line) for line in lines]
    hints = enumerate(map(unicode_space_hint, range(1, len(plain) + 1), plain, strict=True), 1)
    problems = [
        Problem("Ansible reads two words here as one", str(path), number, hint=hint) for number, hint in hints if hint
    ]
    if problems:
        raise InvalidInput(f"{path} cannot be read", [with_excerpt(problem, lines) for problem in problems])


def variable_files(source: Path) -> list[Path]:
    """List all paths in `group_vars` and `host_vars` of the Ansible inventory `source`, a file or a directory."""
    directory = source if is_dir(source) else source.parent
    return [file for name in VARIABLE_DIRS for file in sorted((directory / name).rglob("*"))]


def is_dir(path: Path) -> bool:
    """Whether the path is a directory; False if it cannot be accessed."""
    try:
        return path.is_dir()
    except OSError:
        return False


def _problems_with_variables(source: Path) -> list[Problem]:
    """Find YAML errors in the variable files, because Ansible does not name the file."""
    problems = []
    for file in variable_files(source):
        with suppress(InvalidInput):  # directories and binary files, which Ansible does not read either
            problems += _yaml_problems(read_text(file), file)
    return problems


def _is_yaml(text: str) -> bool:
    lines = (line.strip() for line in text.splitlines())
    first = next((line for line in lines if line and not line.startswith("#")), "")
    return _YAML.match(first) is not None


def _yaml_problems(text: str, file: Path) -> list[Problem]:
    try:
        if not text.startswith(VAULT):
            parse(text, str(file), any_tag=True)
    except Malformed as error:
        return [with_syntax_hint(problem, text.splitlines()) for problem in error.problems]
    return []


def _ini_problem(reason: str, text: str, file: Path) -> Problem:
    """Return Ansible's error in an INI inventory as a Problem, with the line number found from the text it quotes."""
    message, _, quoted = reason.partition(", got: ")
    lines = text.splitlines()
    for number, line in enumerate(map(str.strip, lines), 1):
        if line and (line == quoted or f"'{line}'" in reason or quoted in line.split()[1:]):
            if "=" in line:
                message = message.replace(f"'{line}'", "").strip()
            return with_excerpt(Problem(message, str(file), number, 1), lines)
    return Problem(message, str(file))
