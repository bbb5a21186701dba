"""Kernel parameters: their current values, and what configuration files set them to."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Self

from kbootstrap.facts.fact import CommandFact, Fact
from kbootstrap.shell import Script, sh


@dataclass(frozen=True, slots=True)
class SysctlValue(Fact[str | None]):
    """The value of kernel parameter `key`; None where it does not exist or cannot be set (as in a container)."""

    key: str

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        """Return a script that prints the values. As in sysctl(8), a slash in a key is a dot in an interface name."""
        names = [proc_path(fact.key) for fact in facts]
        return sh(t'set --; for f in {names}; do [ ! -w "$f" ] || set -- "$@" "$f"; done; grep -H "" "$@" /dev/null')

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, str | None]:
        lines = output.decode(errors="replace").splitlines()
        return {fact: _value(f"{proc_path(fact.key)}:", lines) for fact in facts}


def _value(prefix: str, lines: Sequence[str]) -> str | None:
    """Return the content of a parameter's file; None if it is missing or empty."""
    values = [line.removeprefix(prefix) for line in lines if line.startswith(prefix)]
    return normalize_value(" ".join(values)) if values else None


@dataclass(frozen=True, slots=True)
class SysctlSetting:
    """A setting in a sysctl configuration file; `key` is written with dots."""

    file: PurePosixPath
    key: str
    value: str


SYSCTL_FILE = PurePosixPath("/etc/sysctl.d/90-kbootstrap.conf")
SYSCTL_CONF = PurePosixPath("/etc/sysctl.conf")
UFW_SYSCTL_CONF = PurePosixPath("/etc/ufw/sysctl.conf")

# A file hides those of the same name in later directories (sysctl.d(5)). 99-sysctl.conf is a link to sysctl.conf.
_FILES = sh(t"""\
set --; names=/
for file in /etc/sysctl.d/*.conf /run/sysctl.d/*.conf /usr/local/lib/sysctl.d/*.conf /usr/lib/sysctl.d/*.conf; do
  case $names in *"/${{file##*/}}/"*) continue ;; esac
  names="$names${{file##*/}}/"
  [ "$file" -ef {SYSCTL_CONF} ] || [ "$file" -ef {SYSCTL_FILE} ] || set -- "$@" "$file"
done
! grep -qx ENABLED=yes /etc/ufw/ufw.conf || set -- "$@" {UFW_SYSCTL_CONF}
grep -H = "$@" {SYSCTL_CONF}""")


@dataclass(frozen=True, slots=True)
class SysctlSettings(CommandFact[tuple[SysctlSetting, ...]]):
    """The settings in sysctl files other than kbootstrap's. If a file repeats a key, its last value is used."""

    command = _FILES

    def value(self, output: bytes) -> tuple[SysctlSetting, ...]:
        lines = re.findall(r"^(/[^:\n]*):[ \t]*-?(\w[^=\s]*)[ \t]*=(.*)", output.decode(errors="replace"), re.MULTILINE)
        last = {(file, _dotted(key)): value for file, key, value in lines}
        return tuple(
            SysctlSetting(PurePosixPath(file), key, normalize_value(value)) for (file, key), value in last.items()
        )


_SWAPPED = str.maketrans("./", "/.")


def _dotted(key: str) -> str:
    """Convert a sysctl key to dotted notation. Its first separator, dot or slash, shows which notation it uses."""
    return key.translate(_SWAPPED) if re.match(r"[^.]*/", key) else key


def normalize_value(value: str) -> str:
    """Replace whitespace in a sysctl value with single spaces, because the kernel prints tabs."""
    return " ".join(value.split())


def proc_path(key: str) -> str:
    """The file in /proc of a kernel parameter."""
    return "/proc/sys/" + key.translate(_SWAPPED)
