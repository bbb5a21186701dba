"""Binaries built by Debian: each is extracted from a package in this machine's package sources."""

import os
from pathlib import Path

from kbootstrap.artifacts.deb.apt import Apt, distribution
from kbootstrap.artifacts.process import run_tool
from kbootstrap.artifacts.recipes import DebianFile
from kbootstrap.artifacts.source import Job, Provided, SourceSettings


def file_of_package(recipe: DebianFile, job: Job, work: Path, settings: SourceSettings) -> Provided:
    """Extract the file from the newest version of the package for this machine's release."""
    release = distribution().get("VERSION_CODENAME", "")
    apt = Apt(work / "apt", release, job.arch, work / "status", settings.environment)
    apt.status.touch()
    apt.update()
    deb = next(one for one in apt.needed([recipe.package]) if one.name == recipe.package)
    apt.download([deb], work)
    unpacked = work / "unpacked"
    run_tool(["dpkg-deb", "--extract", deb.file_name, unpacked], work, os.environ, 60.0, subject=job.subject)
    (name,) = job.names
    (found,) = unpacked.glob(f"**/{recipe.file}")  # below /usr in some releases
    return Provided({name: found}, f"{deb.name} {deb.version} of {release}")
