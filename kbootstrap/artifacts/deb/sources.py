"""This machine's package sources (sources.list(5)), and which of them are the distribution's own.

They are read from apt's configuration, because its package lists may be empty and do not name the signing keys.
"""

import platform
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

CONFIGURATION = Path("/etc/apt")

_LINE = re.compile(r"^[ \t]*deb[ \t]+(?:\[(.*?)\][ \t]*)?(\S+)[ \t]+(\S+)(.*)", re.MULTILINE)
_FIELD = re.compile(r"^([\w-]+):[ \t]*(.*(?:\n[ \t]+\S.*)*)", re.MULTILINE)
_TRUST_OPTIONS = ("signed-by", "trusted", "check-valid-until")
_POCKETS = ("updates", "security")
_ALIASES = ("oldstable", "stable", "testing")
_ARCHIVE_KEYRING = re.compile(r"/(debian|ubuntu)-archive-")
_ARCHIVE_URI = re.compile(r"\w+://[^/]+/(debian|ubuntu|ubuntu-ports)")


@dataclass(frozen=True, slots=True)
class _Source:
    """One suite of a repository: `bookworm-security` has the release `bookworm` and the pocket `security`."""

    uri: str
    release: str
    pocket: str
    components: tuple[str, ...]
    options: Mapping[str, str]


def read_os_release() -> Mapping[str, str]:
    """This machine's os-release(5) fields; empty if the file is missing."""
    with suppress(OSError):
        return platform.freedesktop_os_release()
    return {}


def all_sources(release: str) -> dict[str, str]:
    """Return this machine's source files by name, with its own release replaced by `release`."""
    own = read_os_release().get("VERSION_CODENAME", release)
    return {name: re.sub(rf"\b{re.escape(own)}\b", release, text) if own else text for name, text in _read_files()}


def distribution_sources(release: str, arch: str) -> str:
    """Return the distribution's sources for a release in deb822 format; empty if this machine has none.

    Without sources for that release, the repositories of this machine's own release are used.
    """
    system = read_os_release()
    sources = [source for name, text in _read_files() for source in _parse(name, text)]
    for_arch = [source for source in sources if arch in re.split(r"[,\s]+", source.options.get("architectures", arch))]
    releases = (release, system.get("VERSION_CODENAME", ""))
    choices = (
        *(_recognized(among, name) for name in (*releases, *_ALIASES) for among in (for_arch, sources)),
        # A private mirror may look like any other repository.
        *([source for source in sources if source.release == name] for name in releases),
    )
    chosen = next((choice for choice in choices if any(not source.pocket for source in choice)), [])
    # Ubuntu has some of the hosts' packages only in universe.
    return _render(chosen, release, ("universe",) if system.get("ID") == "ubuntu" else ())


def _recognized(sources: Sequence[_Source], release: str) -> list[_Source]:
    """Return the sources of a release that have the distribution's pockets, or its key, or else its usual path."""
    with_pockets = {source.uri for source in sources if source.pocket}

    def is_archive(source: _Source) -> bool:
        key = source.options.get("signed-by")
        return bool(_ARCHIVE_KEYRING.search(key) if key else _ARCHIVE_URI.fullmatch(source.uri))

    return [
        source for source in sources if source.release == release and (source.uri in with_pockets or is_archive(source))
    ]


def _render(sources: Sequence[_Source], release: str, components: tuple[str, ...]) -> str:
    """Render one stanza for each repository and pocket, with these additional `components`."""
    merged: dict[tuple[str, str], _Source] = {}
    for source in sources:
        first = merged.get((source.uri, source.pocket), source)
        merged[source.uri, source.pocket] = replace(first, components=(*first.components, *source.components))
    return "\n".join(
        f"Types: deb\nURIs: {source.uri}\nSuites: {release}{f'-{source.pocket}' if source.pocket else ''}\n"
        f"Components: {' '.join(dict.fromkeys((*source.components, *components)))}\n"
        + "".join(f"{name.title()}: {source.options[name]}\n" for name in _TRUST_OPTIONS if name in source.options)
        for source in merged.values()
    )


def _read_files() -> Iterator[tuple[str, str]]:
    """Yield the name and the text of each source file that this user can read."""
    for file in (CONFIGURATION / "sources.list", *sorted(CONFIGURATION.glob("sources.list.d/*"))):
        if file.suffix in {".list", ".sources"}:
            with suppress(FileNotFoundError, IsADirectoryError, PermissionError):
                yield file.name, file.read_text(encoding="utf-8", errors="replace")


def _parse(name: str, text: str) -> Iterator[_Source]:
    """Yield a file's enabled sources that have the suites and components of a distribution, except on a DVD."""
    for entry in _stanzas(text) if name.endswith(".sources") else _lines(text):
        types, uris, suites, components = (entry.get(k, "").split() for k in ("types", "uris", "suites", "components"))
        if "deb" not in types or entry.get("enabled", "").lower() in {"no", "false"}:
            continue
        for release, _, pocket in (suite.partition("-") for suite in suites):
            if pocket in {"", *_POCKETS} and {"main", "universe"} & set(components):
                usable = (uri.rstrip("/") for uri in uris if not uri.startswith("cdrom:"))
                yield from (_Source(uri, release, pocket, tuple(components), entry) for uri in usable)


def _stanzas(text: str) -> Iterator[dict[str, str]]:
    for stanza in re.split(r"\n\s*\n", re.sub(r"(?m)^#.*\n?", "", text)):
        yield {name.lower(): value.rstrip() for name, value in _FIELD.findall(stanza)}


def _lines(text: str) -> Iterator[dict[str, str]]:
    """Yield one-line entries with the field names of the deb822 format."""
    for options, uri, suite, components in _LINE.findall(re.sub("#.*", "", text)):
        fields = dict(option.partition("=")[::2] for option in options.replace("arch=", "architectures=").split())
        yield fields | {"types": "deb", "uris": uri, "suites": suite, "components": components}
