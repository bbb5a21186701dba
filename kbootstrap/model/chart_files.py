"""What can be told of a chart from its files alone: before Helm is asked, and without it."""

import json
import re
import tarfile
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from io import BytesIO
from pathlib import Path, PurePosixPath

from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.model.charts import Chart
from kbootstrap.model.document import read_text
from kbootstrap.model.manifests import RELATIVE, syntax_problems
from kbootstrap.model.nodes import Malformed, MapNode, ScalarNode, parse_all

_CHART_FILE = "Chart.yaml"
_PACK = "`helm package FOLDER` makes one"
_ESCAPE = re.compile(r"(\\ud[89ab]..\\ud[c-f]..)|\\.")
"""An escape sequence of JSON; the group is a surrogate pair."""


@dataclass(frozen=True, slots=True)
class Archive:
    """A packed chart. `files` are by their paths in it."""

    name: str
    version: str
    content: bytes = field(repr=False)
    files: Mapping[str, bytes] = field(repr=False)


def mistakes(chart: Chart, is_checked: Callable[[Path], bool] = lambda _: True) -> Iterator[Problem]:
    """What is wrong with the files of a chart, and with those of its values."""
    try:
        if not chart.is_remote and is_checked(chart.path):
            _look_at(chart.path)
    except InvalidInput as error:
        yield from error.problems
    for path in filter(is_checked, chart.values_files):
        try:
            values_text(path)
        except InvalidInput as error:
            yield from error.problems


def values_text(path: Path) -> str:
    """A file with values, as Helm reads it. Raises InvalidInput."""
    text = read_text(path, if_missing=RELATIVE)
    _documents(text, path)
    return text


def inline_values_text(values: Mapping[str, object]) -> str:
    """The inventory's `values` as a file for Helm: JSON, except for surrogate pairs, which Helm's YAML refuses."""

    def for_yaml(escape: re.Match[str]) -> str:
        character: str | None = escape[1] and json.loads(f'"{escape[1]}"')
        return f"\\U{ord(character):08x}" if character else escape[0]

    return _ESCAPE.sub(for_yaml, json.dumps(values))


def read_archive(path: Path) -> Archive:
    """A packed chart. Raises InvalidInput."""
    try:
        content = path.read_bytes()
        with tarfile.open(fileobj=BytesIO(content), mode="r:gz") as archive:
            opened = {member.name: archive.extractfile(member) for member in archive if member.isfile()}
            files = {name: file.read() for name, file in opened.items() if file is not None}
    except (tarfile.TarError, OSError, EOFError, ValueError) as error:
        raise _refusal(path, f"this is no packed chart: {error}", _PACK) from None
    for name, file in files.items():
        if PurePosixPath(name).parts[1:] == (_CHART_FILE,):
            return Archive(*_about(file.decode("utf-8-sig", errors="replace"), path / name), content, files)
    raise _refusal(path, f"there is no {_CHART_FILE} in this archive", _PACK)


def _look_at(path: Path) -> None:
    """A folder or an archive. Raises InvalidInput."""
    if not path.exists():
        raise _refusal(
            path, "there is no such folder or archive", f"{RELATIVE}; a chart from elsewhere needs `repository`"
        )
    if not path.is_dir():
        read_archive(path)
    elif (file := path / _CHART_FILE).exists():
        _about(read_text(file), file)
    else:
        raise _refusal(path, f"this folder has no {_CHART_FILE}, so it is no chart", "`helm create` makes one")


def _about(text: str, file: Path) -> tuple[str, str]:
    """The name and the version of a chart that can be installed. Raises InvalidInput."""
    said = {
        key: str(node.text)
        for document in _documents(text, file)[:1]
        for key, (_, node) in document.entries.items()
        if isinstance(node, ScalarNode) and node.text is not None
    }
    if said.get("type") == "library":
        raise _refusal(file, "this chart is a library for others: it cannot be installed")
    name, version = said.get("name"), said.get("version")
    if name is None or version is None:
        raise _refusal(file, "a chart has a 'name' and a 'version'")
    return name, version


def _documents(text: str, file: Path) -> list[MapNode]:
    """The mappings in a YAML file; Helm merges those of a values file. Raises InvalidInput."""
    try:
        documents = parse_all(text, str(file))
    except Malformed as error:
        raise InvalidInput(f"{file} cannot be read", syntax_problems(error, text)) from None
    mappings = [document for document in documents if isinstance(document, MapNode)]
    if len(mappings) != len(documents):
        raise _refusal(file, "it must hold `key: value` lines")
    return mappings


def _refusal(path: Path, message: str, hint: str | None = None) -> InvalidInput:
    return InvalidInput(f"{path} cannot be used", [Problem(message, str(path), hint=hint)])
