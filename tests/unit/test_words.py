"""The retired words of CONTRIBUTING.md stay out of the Python code and the manual."""

import re
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

RETIRED = re.compile(
    r"\b(authorit(y|ies)|folders?|anew|mend(s|ed)?|unwell|patience|processors?|depots?|lookout|narrator|newcomers?"
    r"|strangers?|astray|makers|foretell|chronicle|scene|judge[ds]?|judgement|gentle|way out|keeps? apart)\b",
    re.IGNORECASE,
)
"""Only words without an innocent meaning here; reviews catch the others, such as "well" and "range"."""

ALLOWED = re.compile(
    # Terms of other programs and standards.
    r"cert(ificate)?[- ]?authorit(y|ies)|Authority ?Key ?Identifier|synced_folder|HTTPCookieProcessor"
    # Released names: inventory and playbook keys, objects, paths on hosts, and tests in the JSON output of `verify`.
    r'|authority_days|"(depots?|authorities|newcomers|gentle|registered-anew)"|applications-authority|/lookout'
    r"|test_(authority|folder|shared_folder|strangers|kubelet_refuses_strangers)\b|formerly `\w+`",
    re.IGNORECASE,
)

EXEMPT = {
    "CONTRIBUTING.md",
    "docs/how-to/upgrades.md",
    "kbootstrap/formats.py",
    "tests/unit/model/test_renamed.py",
    "tests/unit/test_words.py",
}
"""The files that list former names."""


def retired_words(line):
    """Return the retired words in a line, also inside snake_case and CamelCase names."""
    words = re.sub(r"(?<=[a-z])(?=[A-Z])|_", " ", ALLOWED.sub("", line))
    return [match[0] for match in RETIRED.finditer(words)]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("def state_folder():", ["folder"]),
        ("class HostFolder:", ["Folder"]),
        ("PATIENCE = 3  # issue it anew", ["PATIENCE", "anew"]),
        ("certificate-authority-data: amended", []),
    ],
)
def test_retired_words_are_found(line, expected):
    assert retired_words(line) == expected


def test_no_retired_words():
    tracked = ["git", "-C", ROOT, "ls-files", "*.py", "*.md", "playbooks", "inventories"]
    names = set(subprocess.run(tracked, capture_output=True, text=True, check=True).stdout.splitlines()) - EXEMPT
    found = [
        f"{name}:{number}: {', '.join(words)}"
        for name in sorted(names)
        if (ROOT / name).exists()
        for number, line in enumerate((ROOT / name).read_text().splitlines(), 1)
        if (words := retired_words(line))
    ]
    assert not found, "use the standard terms of CONTRIBUTING.md:\n" + "\n".join(found)
