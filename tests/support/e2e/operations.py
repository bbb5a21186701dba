"""Operations host: a lab host that runs kbootstrap itself, with this machine's Python."""

import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

from tests.support.e2e.testbed import PROGRAM, Testbed

CHECKOUT = Path(__file__).parents[3]
COMMAND = "/usr/local/bin/kbootstrap"
_INSTALLATION = PROGRAM.parents[1]
_STDLIB = Path(sysconfig.get_path("stdlib"))
_LEFT_OUT = (
    f"{_STDLIB}/site-packages",
    f"{_STDLIB}/config-*",
    "test",
    "__pycache__",
    "mypy*",
    "*__mypyc*",
    "site-packages/go",
    "ruff",
)
"""Large files that the host does not need."""


def install_kbootstrap(testbed: Testbed, host: str, *more: Path) -> None:
    """Copy kbootstrap and the files that the testbed's inventory needs to a host, under the same paths.

    Existing files are not overwritten.
    """
    lab = testbed.lab.ssh_config.parent
    wanted = [
        *_links(PROGRAM.with_name("python3")),
        _STDLIB,
        _INSTALLATION,
        *_checkout(),
        *_libraries(),
        *(lab / name for name in ("id_ed25519", "known_hosts")),
        testbed.inventory,
        *more,
    ]
    without = [f"--exclude={name}" for name in _LEFT_OUT]
    pack = ["tar", "--create", "--absolute-names", *without, *map(str, wanted)]
    unpack = ["ssh", "-F", str(testbed.lab.ssh_config), host, "tar --extract --absolute-names --skip-old-files"]
    with subprocess.Popen(pack, stdout=subprocess.PIPE) as packed:
        subprocess.run(unpack, stdin=packed.stdout, check=True, timeout=300)
    assert packed.returncode == 0
    testbed.ssh(host, f"ln -sf {PROGRAM} {COMMAND} && {COMMAND} --help >/dev/null")


def _checkout() -> list[Path]:
    """Return the source directories that an editable installation only links to."""
    if [*_INSTALLATION.glob("lib/python*/site-packages/kbootstrap/cli")]:
        return []
    return [CHECKOUT / part for part in ("kbootstrap", "templates", "playbooks")]


def _links(path: Path) -> Iterator[Path]:
    """Yield a path and each target in its symlink chain."""
    yield path
    while path.is_symlink():
        path = path.parent / path.readlink()
        yield path


def _libraries() -> set[Path]:
    """The shared libraries of Python and its modules, with the links to them."""
    programs = [Path(sys.executable), *_STDLIB.glob("lib-dynload/*.so")]
    output = subprocess.run(["ldd", *map(str, programs)], capture_output=True, text=True, check=False).stdout
    found = {Path(words[2]) for words in map(str.split, output.splitlines()) if words[1:2] == ["=>"] and len(words) > 3}
    return {link for library in found for link in _links(library)}
