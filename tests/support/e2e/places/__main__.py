"""Run a command with an empty cache and no Go, and the stand-in as its internet. Then list the servers it requested."""

import argparse
import os
import subprocess
import sys
import time

from tests.support.e2e.places.internet import stand_in


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.support.e2e.places", description=__doc__)
    parser.add_argument("--delay", type=float, default=0, metavar="SECONDS", help="wait before each response")
    parser.add_argument("--stopped", action="store_true", help="respond to no request")
    parser.add_argument("command")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    with stand_in() as internet:
        internet.server.delay, internet.server.stopped = options.delay, options.stopped
        began, environment = time.monotonic(), {**os.environ, **internet.environment()}
        code = subprocess.run(["env", options.command, *options.arguments], env=environment, check=False).returncode
        sys.stderr.write(f"exit {code} after {time.monotonic() - began:.0f} s; {internet.summary()}\n")
    return code


if __name__ == "__main__":
    sys.exit(main())
