"""The firewall allowlist in the manual."""

import re
from collections.abc import Iterable
from fnmatch import fnmatch
from pathlib import Path

_PAGE = Path(__file__).parents[4] / "docs/how-to/downloads.md"


def not_allowed(hosts: Iterable[str]) -> set[str]:
    """The hosts that are neither a domain nor a redirect target in the table."""
    section = _PAGE.read_text().partition("## Firewall allowlist")[2].partition("\n#")[0]
    rows = [line.split("|") for line in section.splitlines() if line.startswith("|")]
    patterns = re.findall(r"[\w*-]+(?:\.[\w-]+)+", " ".join(f"{row[1]} {row[-2]}" for row in rows))
    return {host for host in hosts if not any(fnmatch(host, pattern) for pattern in patterns)}
