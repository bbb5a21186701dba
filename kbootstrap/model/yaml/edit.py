"""In-place edits of single inventory values that preserve comments, order and quoting."""

import os
import re
from contextlib import suppress
from pathlib import Path
from tempfile import NamedTemporaryFile

from kbootstrap.errors import InvalidInput
from kbootstrap.model.versions import Version
from kbootstrap.model.yaml.document import BYTE_ORDER_MARK, Document, encoding_of, parse_document, read_text

_PLACE = ("cluster", "kubernetes")
_SCHEDULE = re.compile(
    r"(?P<key> *schedule *:)(?: +(?:'[^']*'|\"[^\"\\\\]*\"|[^\s'\"#&*!|>{\[][^#]*?))?(?P<rest>\s*(?: #.*)?\r?)"
)
_SECTION = re.compile(r"backup *:[ \t]*(?:#.*?)?(?P<end>\r?)")


def set_version(path: Path, version: Version) -> bool:
    """Atomically set the Kubernetes version in an inventory file; return whether the file changed.

    Raises InvalidInput if the value is not plain text in this file (for example, an anchor).
    """
    document = parse_document(read_text(path), path)
    head, lines = read_raw_lines(path)
    changed = _set_version(document, lines, version)
    if changed != lines:
        replace_text(path, head + "\n".join(changed))
    return changed != lines


def text_with_version(text: str, version: Version) -> str:
    """Return an inventory's text as it would be read after `set_version`, or unchanged if that would fail."""
    try:
        return "\n".join(_set_version(parse_document(text, Path()), text.split("\n"), version))
    except InvalidInput:
        return text


def _set_version(document: Document, lines: list[str], version: Version) -> list[str]:
    cluster = document.value.get("cluster")
    written = str(cluster["kubernetes"]) if isinstance(cluster, dict) and "kubernetes" in cluster else ""
    if written.removeprefix("v") == str(version):
        return lines
    mark = document.position(_PLACE)
    before, rest = lines[mark.line - 1][: mark.column - 1], lines[mark.line - 1][mark.column - 1 :]
    quote = rest[:1] if rest[:1] in ("'", '"') else ""
    if not written or not rest.startswith(f"{quote}{written}"):
        raise InvalidInput(
            f"cluster.kubernetes cannot be updated: {document.path} does not have the version as plain text",
            hint=f"write kubernetes: {version}",
        )
    line = before + quote + str(version) + rest[len(quote) + len(written) :]
    return [*lines[: mark.line - 1], line, *lines[mark.line :]]


def with_schedule(path: Path, schedule: str | None) -> str | None:
    """Return an inventory file's text with this backup schedule (None: off); None if it already has it.

    Raises InvalidInput if `backup.schedule` cannot be edited on its own line.
    """
    document = parse_document(read_text(path), path)
    written = document.value.get("backup")
    section = written if isinstance(written, dict) else {}
    if section.get("schedule") == (schedule or "off"):
        return None
    head, lines = read_raw_lines(path)
    value = "off" if schedule is None else f"'{schedule}'"
    if "backup" not in document.value:  # before another section, since a file may end with `...`
        mark = document.position(("hosts",), of_key=True)
        if not lines[mark.line - 1].startswith("hosts"):
            raise InvalidInput(f"{path} has no backup section", hint=f"write backup: {{schedule: {value}}}")
        end = "\r" if lines[mark.line - 1].endswith("\r") else ""
        lines[mark.line - 1 : mark.line - 1] = [f"backup:{end}", f"  schedule: {value}{end}"]
        return head + "\n".join(lines)
    if "schedule" in section:
        number = document.position(("backup", "schedule"), of_key=True).line - 1
        match = _SCHEDULE.fullmatch(lines[number])
        changed = [f"{match['key']} {value}{match['rest']}"] if match else []
    else:
        number = document.position(("backup",), of_key=True).line - 1
        match = _SECTION.fullmatch(lines[number])
        indent = " " * (document.position(("backup", next(iter(section))), of_key=True).column - 1 if section else 2)
        changed = [lines[number], f"{indent}schedule: {value}{match['end']}"] if match else []
    if not changed:
        raise InvalidInput(f"{path} does not have backup.schedule on its own line", hint=f"write schedule: {value}")
    lines[number : number + 1] = changed
    return head + "\n".join(lines)


def read_raw_lines(path: Path) -> tuple[str, list[str]]:
    """Return a file's byte-order mark, if any, and its lines with the carriage returns that a Document omits."""
    raw = path.read_bytes()
    text = raw.decode(encoding_of(raw))
    head = BYTE_ORDER_MARK if text.startswith(BYTE_ORDER_MARK) else ""
    return head, text.removeprefix(head).split("\n")


def replace_text(path: Path, text: str) -> None:
    """Replace a file atomically. The new content is never exposed with wider permissions than the old.

    A text that begins with a byte-order mark is written in the file's current encoding.
    """
    target = path.resolve()
    try:
        status = target.stat()
        encoding = encoding_of(target.read_bytes()) if text.startswith(BYTE_ORDER_MARK) else "utf-8"
        with NamedTemporaryFile("wb", dir=target.parent, prefix=f".{target.name}.", delete=False) as file:
            temporary = Path(file.name)
            try:
                with suppress(PermissionError):  # not every user may change a file's owner
                    os.fchown(file.fileno(), status.st_uid, status.st_gid)
                os.fchmod(file.fileno(), status.st_mode & 0o7777)
                file.write(text.encode(encoding))
                file.flush()
                temporary.replace(target)
            finally:
                temporary.unlink(missing_ok=True)
    except OSError as error:
        raise InvalidInput(f"{path} cannot be written: {error.strerror}") from error
