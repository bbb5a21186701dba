"""The files of the user or the distribution that kbootstrap's own files replace. Each is saved beside its path."""

from collections.abc import Iterable
from pathlib import PurePosixPath

from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.deletion import Pattern

BACKUP_SUFFIX = ".before-kbootstrap"

SAVE_ORIGINAL = sh(t"""\
save_original() {{
  saved=$1{BACKUP_SUFFIX}
  [ ! -e "$saved" ] && [ ! -L "$saved" ] || saved=$saved.$(date -u +%Y%m%dT%H%M%SZ)
  cp -aT "$1" "$saved.new"
  mv -T "$saved.new" "$saved"
  sync "${{1%/*}}"
}}
""")
"""Defines the shell function `save_original FILE`. The first copy is the original; later ones get a timestamp."""


def save_original(path: PurePosixPath) -> Script:
    """Return shell code that saves a file or link, which is about to be replaced."""
    return sh(t"{SAVE_ORIGINAL}save_original {path}\n")


def saved_originals(patterns: Iterable[PurePosixPath | Pattern]) -> Script:
    """Return the shell patterns for the saved originals of the paths that match these."""
    return joined((sh(t"{pattern}{BACKUP_SUFFIX}") for pattern in patterns), " ")


def restore_originals(patterns: Iterable[PurePosixPath | Pattern]) -> Script:
    """Return shell code that gives saved originals their names back, unless another file has taken their place."""
    return sh(t"""\
for saved in {saved_originals(patterns)}; do
  file=${{saved%{BACKUP_SUFFIX}}}
  [ -e "$saved" ] || [ -L "$saved" ] || continue
  [ -e "$file" ] || [ -L "$file" ] || mv -T "$saved" "$file"
done""")
