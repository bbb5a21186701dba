"""Provide the Python that kbootstrap needs, on a Linux machine that has only an older one.

The Makefile and a bundle's `install.sh` run this file by itself, so it uses only Python 3.9's standard library until it
has installed py-rattler, a conda client. The packages are conda-forge's, and `python.lock` has their digests.
"""

import argparse
import asyncio
import hashlib
import os
import platform
import shutil
import ssl
import subprocess
import sys
import tempfile
import venv
from pathlib import Path
from typing import NamedTuple

VERSION = "3.15"
CHANNEL = "conda-forge"
PACKAGES_LOCK = Path(__file__).with_name("python.lock")
CLIENT_LOCK = Path(__file__).with_name("rattler.lock")
TIMEOUT = 600
"""For each download, in seconds."""
_COMPLETE = "installed-from.lock"
"""A copy of `python.lock`, which an installation gets last."""
_INSTEAD = f"Or put Python {VERSION} into PATH, for example with `uv python install {VERSION}`."


class Package(NamedTuple):
    """A line of `python.lock`. `machine` is as `uname -m` prints it, and `path` is relative to the channel."""

    machine: str
    path: str
    sha256: str
    licence: str

    def is_in(self, directory: Path) -> bool:
        """Whether the directory has the package, unchanged."""
        file = directory / self.path
        return file.is_file() and hashlib.sha256(file.read_bytes()).hexdigest() == self.sha256


def packages_for(machine: str) -> list[Package]:
    """Return the packages of Python and its libraries for an architecture."""
    packages = (Package(*line.split(maxsplit=3)) for line in PACKAGES_LOCK.read_text().splitlines())
    return [package for package in packages if package.machine == machine]


def installed_python(prefix: Path) -> str:
    """Return an interpreter that is new enough and can create virtual environments; empty if there is none."""
    # The interpreter behind a virtual environment, which may be the one that is about to be replaced.
    test = (
        f"import ensurepip, sys; assert sys.version_info >= ({VERSION.replace('.', ', ')}); print(sys._base_executable)"
    )
    for path in filter(None, map(shutil.which, ("python3", f"python{VERSION}"))):
        found = subprocess.run([path, "-I", "-c", test], capture_output=True, text=True, check=False, timeout=60)
        if found.returncode == 0:
            return found.stdout.strip()
    marker = prefix / _COMPLETE
    return str(prefix / "bin/python3") if marker.exists() and marker.read_text() == PACKAGES_LOCK.read_text() else ""


def add_client(work: Path) -> None:
    """Make py-rattler importable. pip gets it as this machine's configuration says."""
    venv.create(work / "pip", with_pip=True)
    options = ["--quiet", "--disable-pip-version-check", "--require-hashes", "--only-binary=:all:", "--no-compile"]
    install = [
        str(work / "pip/bin/pip"),
        "install",
        *options,
        f"--target={work}/client",
        f"--requirement={CLIENT_LOCK}",
    ]
    if subprocess.run(install, stdout=sys.stderr, check=False, timeout=TIMEOUT).returncode != 0:
        sys.exit(f"pip could not install py-rattler, which installs Python {VERSION}. Correct the cause. {_INSTEAD}")
    sys.path.insert(0, str(work / "client"))


async def download(packages: list[Package], directory: Path) -> None:
    """Download the packages that the directory lacks, and check their digests."""
    from rattler import Channel, ChannelConfig, Client
    from rattler.package_streaming import download_to_path

    mirror = os.environ.get("CONDA_CHANNEL_ALIAS")
    channel = Channel(CHANNEL, ChannelConfig(f"{mirror.rstrip('/')}/") if mirror else None).base_url
    client = Client()
    for package in packages:
        if package.is_in(directory):
            continue
        (directory / package.path).parent.mkdir(parents=True, exist_ok=True)
        try:
            await asyncio.wait_for(download_to_path(client, channel + package.path, directory / package.path), TIMEOUT)
        except Exception as error:  # its errors have no common base class
            sys.exit(
                f"cannot download {package.path} from {CHANNEL}: {str(error) or 'timed out'}\n"
                "Check the network, set https_proxy, or set CONDA_CHANNEL_ALIAS to a mirror."
            )
        if not package.is_in(directory):
            sys.exit(f"{package.path} from {CHANNEL} does not have the pinned digest. Check the proxy or mirror.")


async def unpack(files: list[Path], prefix: Path, work: Path) -> None:
    """Install the packages in `prefix`. They refer to that path, so the directory cannot be moved afterward."""
    from rattler import RepoDataRecord, install

    records = [await RepoDataRecord.from_package_archive(file) for file in files]
    await install(records, prefix, cache_dir=work / "unpacked", execute_link_scripts=False, show_progress=False)


def trust_system_cas(prefix: Path) -> None:
    """Replace conda-forge's list of CAs by the system's, which also has those of a company's mirrors and proxies."""
    system = ssl.get_default_verify_paths()
    file, directory = prefix / "ssl/cert.pem", prefix / "ssl/certs"
    file.unlink()
    file.symlink_to(system.openssl_cafile)
    shutil.rmtree(directory)
    directory.symlink_to(system.openssl_capath)


def provide(prefix: Path, offline: "Path | None", work: Path) -> str:
    """Return a suitable interpreter, after installing one in `prefix` if there is none."""
    if python := installed_python(prefix):
        return python
    packages = packages_for(platform.machine())
    if sys.platform != "linux" or not packages or sys.version_info < (3, 10):
        sys.exit(f"Python {VERSION} is installed only on x86-64 or arm64 Linux with Python 3.10 or later. {_INSTEAD}")
    if offline and (damaged := [package.path for package in packages if not package.is_in(offline)]):
        sys.exit(f"these packages of Python {VERSION} are missing or damaged: {', '.join(damaged)}. {_INSTEAD}")
    sys.stderr.write(f"installing Python {VERSION} from {CHANNEL} in {prefix}\n")
    add_client(work)
    directory = offline or work
    asyncio.run(download(packages, directory))
    shutil.rmtree(prefix, ignore_errors=True)
    asyncio.run(unpack([directory / package.path for package in packages], prefix, work))
    trust_system_cas(prefix)
    shutil.copyfile(PACKAGES_LOCK, prefix / _COMPLETE)
    return str(prefix / "bin/python3")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    install = commands.add_parser("install", help="print the path of a suitable Python; install one if necessary")
    install.add_argument("prefix", type=Path, help="the directory for it, which is replaced")
    install.add_argument("--packages", type=Path, help="a directory that `download` has filled")
    fetch = commands.add_parser("download", help="download the packages for an installation without a network")
    fetch.add_argument("directory", type=Path)
    fetch.add_argument("machines", nargs="+")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as work:
        if arguments.command == "install":
            sys.stdout.write(f"{provide(arguments.prefix.absolute(), arguments.packages, Path(work))}\n")
        else:
            wanted = [package for machine in arguments.machines for package in packages_for(machine)]
            if not all(package.is_in(arguments.directory) for package in wanted):
                add_client(Path(work))
                asyncio.run(download(wanted, arguments.directory))


if __name__ == "__main__":
    main()
