"""The version of this installation, with its commit where that is known."""

import json
import subprocess
from contextlib import suppress
from pathlib import Path
lazy from importlib.metadata import PackageNotFoundError, distribution

import kbootstrap


def version_line() -> str:
    """Return `kbootstrap VERSION`, followed by the commit if it runs from a checkout or was installed from Git."""
    commit = _commit()
    return f"kbootstrap {kbootstrap.__version__}" + (f" (commit {commit})" if commit else "")


def _commit() -> str:
    root = Path(kbootstrap.__file__).parents[1]
    with suppress(OSError, subprocess.SubprocessError, PackageNotFoundError, ValueError, KeyError):
        if (root / ".git").exists():
            describe = ("git", "-C", str(root), "describe", "--always", "--dirty", "--abbrev=8", "--exclude=*")
            return subprocess.run(describe, capture_output=True, text=True, timeout=5, check=True).stdout.strip()
        origin = json.loads(distribution("kbootstrap").read_text("direct_url.json") or "{}")  # PEP 610
        return str(origin["vcs_info"]["commit_id"])[:8]
    return ""
