"""The prober process. It reads its spec from stdin and exits when stdin is closed."""

import asyncio
import json
import os
import sys
import time
from contextlib import suppress
from pathlib import Path

from kbootstrap.compat import raise_file_limit
from kbootstrap.priority import go_first
from kbootstrap.probes.http.exchange import probe_context
from kbootstrap.probes.prober import Prober
from kbootstrap.probes.spec import Spec

READY = "ready"
"""The first output line, printed when requests start. The last line has the prober's CPU usage and lag as JSON."""
OPEN_FILES = 2**20
"""As many as possible: in an outage, each probe holds rate x timeout connections, over a thousand in all."""


async def _run(prober: Prober) -> None:
    loop = asyncio.get_running_loop()
    loop.add_reader(sys.stdin.fileno(), _read, prober)
    _print_line(READY)
    await prober.run()


def _read(prober: Prober) -> None:
    """Apply the latest rate limit that the parent process wrote to stdin, or stop the prober if stdin is closed."""
    if limits := os.read(sys.stdin.fileno(), 1024).split():
        prober.throttle.limit = float(limits[-1])
    else:
        asyncio.get_running_loop().remove_reader(sys.stdin.fileno())
        prober.stop()


def _print_line(line: str) -> None:
    with suppress(OSError):  # the parent may have exited
        sys.stdout.write(f"{line}\n")
        sys.stdout.flush()


def main() -> None:
    """Run the probes until stdin is closed."""
    raise_file_limit(OPEN_FILES)
    go_first()
    spec = Spec.from_json(sys.stdin.buffer.readline())
    with Path(spec.samples).open("x", encoding="utf-8") as file:
        began, startup_cpu = time.monotonic(), time.process_time()
        prober = Prober(spec, probe_context(spec.credentials), file)
        asyncio.run(_run(prober))
    cpu = (time.process_time() - startup_cpu) / (time.monotonic() - began)
    _print_line(json.dumps({"cpu": cpu, "late": prober.late, "unsent": prober.unsent}))


if __name__ == "__main__":
    main()
