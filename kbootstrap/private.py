"""A local temporary directory, e.g. for secrets, that is removed even if this process is killed."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp

from kbootstrap.errors import CommandFailed
from kbootstrap.shell import sh

PIDS = sh(t"*.pid")
"""PID files in the directory. These processes are killed when it is removed."""

KEEPER = sh(t"""\
cat >/dev/null
for file in "$1"/{PIDS}; do [ ! -e "$file" ] || kill -KILL "$(cat "$file")"; done
tries=0
while ! rm -rf "$1" && [ "$tries" -lt 20 ]; do tries=$((tries + 1)); sleep 0.1; done
""")
"""Shell script that waits for EOF on stdin, then kills the listed processes and removes the directory `$1`."""


@contextmanager
def private_dir() -> Iterator[Path]:
    """Yield a private temporary directory. On exit, kill the processes named by its `*.pid` files and remove it."""
    try:
        directory = mkdtemp(prefix="kbootstrap-")  # mode 0700
    except OSError as error:
        raise CommandFailed(
            f"cannot create a temporary directory: {error}", hint="set TMPDIR to a directory with free space"
        ) from error
    with subprocess.Popen(
        ["sh", "-c", KEEPER, "keeper", directory],
        stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True,
    ):  # fmt: skip
        yield Path(directory)
