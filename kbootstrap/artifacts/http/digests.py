"""Parses the digests that projects publish next to their files, in various formats."""

import json
import re
from contextlib import suppress
from pathlib import PurePosixPath

_SHA256 = re.compile(r"\b[0-9a-fA-F]{64}\b")
_WEB_PAGE = re.compile(rb"\s*<(!doctype|html|\?xml)", re.IGNORECASE)
_WEB_PAGE_ASSET = "Copy to clipboard digest for "
"""The label before a file's name in the asset list of a GitHub release page."""
_AROUND_NAMES = "*()"
"""Characters around a file name: sha256sum's binary-mode marker and BSD's parentheses."""


def find_digest(text: str, file: str) -> str | None:
    """The SHA-256 of `file` in `text`, which is a bare digest, sha256sum output or a GitHub release."""
    if text.lstrip().startswith("{"):
        return _github_digest(text, file)
    if _WEB_PAGE_ASSET in text:
        match = re.search(rf'{_WEB_PAGE_ASSET}{re.escape(file)}"[^<>]* value="sha256:([0-9a-f]{{64}})"', text)
        return match[1] if match else None
    lines = [(match[0].lower(), line.split()) for line in text.splitlines() if (match := _SHA256.search(line))]
    for digest, words in lines:
        if file in (PurePosixPath(word.strip(_AROUND_NAMES)).name for word in words):
            return digest
    return lines[0][0] if len(lines) == 1 and len(lines[0][1]) == 1 else None


def is_web_page(content: bytes) -> bool:
    """Whether downloaded content is a web page, such as that of a captive portal, proxy or login."""
    return _WEB_PAGE.match(content) is not None


def _github_digest(text: str, file: str) -> str | None:
    """The digest of one of a release's files in GitHub's description of that release."""
    with suppress(ValueError, TypeError, KeyError, AttributeError):
        digests = {asset["name"]: asset["digest"] for asset in json.loads(text)["assets"]}
        kind, _, digest = digests[file].partition(":")
        return digest.lower() if kind == "sha256" and _SHA256.fullmatch(digest) else None
    return None
