"""Released versions of kbootstrap, installed from this repository's history into the cache."""

import re
import shlex
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import jinja2
import pytest

from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.lab.spec import Options
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.versions import lab_release

RELEASES = ("f6580be", "eadd81e", "30a5bd41", "cd076333", "e959c26c", "6131d738")
FIRST, LATEST = RELEASES[0], RELEASES[-1]

RELEASE_HOSTS = Options(packages=("ca-certificates", "curl", "dbus"))
"""Lab hosts with the packages that these releases need and do not install."""

ROOT = Path(__file__).parents[3]
INSTALL_SECONDS = 900


def with_release(testbed: Testbed, commit: str) -> Testbed:
    """Return the testbed with a release as its CLI. PYTHONPATH must not make that import this checkout."""
    return replace(testbed, program=install_release(commit), environment={**testbed.environment, "PYTHONPATH": ""})


def released_file(commit: str, path: str) -> str:
    """Return a file of a release."""
    return subprocess.check_output(["git", "-C", ROOT, "show", f"{commit}:{path}"], text=True)


def released_template(commit: str, name: str, variables: dict[str, object]) -> str:
    """Render a template of a release."""
    loader = jinja2.FunctionLoader(lambda path: released_file(commit, f"templates/{path}"))
    environment = jinja2.Environment(loader=loader, trim_blocks=True, keep_trailing_newline=True)
    environment.filters["shell"] = shlex.quote
    return environment.get_template(name).render(variables)


def current_artifacts() -> dict[str, object]:
    """Return the `artifacts` section with which a release installs the binaries of this version."""
    release = lab_release()
    projects = {entry.project for entry in release.entries.values() if not entry.optional} - {"kubernetes", "agnhost"}
    return {"versions": {name: release.versions[name] for name in projects}}


FROM_SOURCE = {"artifacts": {"source": "build", **current_artifacts()}}
"""By default, these releases leave images to the lab's hosts if this machine reaches the registry. Their own
versions of the binaries would have to be built."""


def install_release(commit: str) -> Path:
    """Install a release, with the library versions of its lock file, unless it is cached. Return its command."""
    environment = default_cache().root / "test-tools" / f"kbootstrap-{commit}-{sys.implementation.cache_tag}"
    if not (environment / "complete").exists():
        shutil.rmtree(environment, ignore_errors=True)
        with TemporaryDirectory() as directory:
            source = Path(directory)
            export_release(commit, source)
            # As constraints, so that the lock file's development tools are left out.
            pins = re.findall(r"^[a-z]\S*==[^\\\n]+", (source / "requirements.lock").read_text(), re.MULTILINE)
            (source / "constraints.txt").write_text("\n".join(pins))
            subprocess.run([sys.executable, "-m", "venv", "--without-pip", environment], check=True)
            pip = [sys.executable, "-m", "pip", "--python", environment, "--disable-pip-version-check", "--quiet"]
            install = ["install", "--no-compile", "--constraint", source / "constraints.txt", source]
            subprocess.run([*pip, *install], check=True, timeout=INSTALL_SECONDS)
        (environment / "complete").touch()
    return environment / "bin/kbootstrap"


def export_release(commit: str, directory: Path, *paths: str) -> None:
    """Write a release's files to a directory; by default, all."""
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit, *paths], capture_output=True, check=False)
    if archive.returncode != 0:
        pytest.fail(
            f"the release {commit} is not in the git history of {ROOT}: {archive.stderr.decode().strip()}\n"
            "Run the tests in a full clone; `git fetch --unshallow` completes a shallow one.",
            pytrace=False,
        )
    subprocess.run(["tar", "--extract", "--directory", directory], input=archive.stdout, check=True)
