"""The files of the user or the distribution that kbootstrap's own files replace. Each is saved beside its path."""

from collections.abc import Iterable
from pathlib import PurePosixPath

from kbootstrap.steps.step import quote

BACKUP_SUFFIX = ".before-kbootstrap"

SAVE_ORIGINAL = f"""\
save_original() {{
  saved=$1{BACKUP_SUFFIX}
  [ ! -e "$saved" ] && [ ! -L "$saved" ] || saved=$saved.$(date -u +%Y%m%dT%H%M%SZ)
  cp -aT "$1" "$saved.new"
  mv -T "$saved.new" "$saved"
  sync "${{1%/*}}"
}}
"""
"""Defines the shell function `save_original FILE`. The first copy is the original; later ones get a timestamp."""


def save_original(path: PurePosixPath) -> str:
    """Return shell code that saves a file or link, which is about to be replaced."""
    return f"{SAVE_ORIGINAL}save_original {quote(path)}\n"


def saved_originals(patterns: Iterable[object]) -> str:
    """Return the shell patterns for the saved originals of the paths that match these."""
    return " ".join(f"{pattern}{BACKUP_SUFFIX}" for pattern in patterns)


def restore_originals(patterns: Iterable[object]) -> str:
    """Return shell code that gives saved originals their names back, unless another file has taken their place."""
    return f"""\
for saved in {saved_originals(patterns)}; do
  file=${{saved%{BACKUP_SUFFIX}}}
  [ -e "$saved" ] || [ -L "$saved" ] || continue
  [ -e "$file" ] || [ -L "$file" ] || mv -T "$saved" "$file"
done"""
