"""The zipapp's entry point: `agent.pyz JOB CONFIG [ARGUMENT...]` calls `main` of the job with its JSON configuration.

A job imports all that it needs before it begins its work, because the zipapp and Python may be replaced while it runs.
A run may replace the zipapp and not reach every job's configuration, so a `Config` keeps its released keys, and a new
one needs a default.
"""

import json
import os
import sys
from contextlib import suppress
from importlib import import_module

from kbootstrap.agent.system import Failure, read


def main() -> None:
    """Run a job, and exit with a message if it fails."""
    if len(sys.argv) < 3:
        sys.exit("usage: agent.pyz JOB CONFIG [ARGUMENT...]")
    job, path, *arguments = sys.argv[1:]
    try:
        module = import_module(f"kbootstrap.agent.{job}.main")
        config = module.Config(**json.loads(read(path))["config"])
    except (ImportError, OSError, ValueError, KeyError, TypeError) as error:
        sys.exit(f"error: cannot load the job {job} with {path}: {error}; `kbootstrap up` restores the agent's files")
    with suppress(OSError), open("/proc/self/comm", "wb") as name:  # for `top` and `ps`
        name.write(os.path.basename(path).removesuffix(".json").encode())
    try:
        module.main(config, arguments)
    except (Failure, OSError) as error:
        sys.exit(f"kube-{job}: {error}")
    except KeyboardInterrupt:
        sys.exit(130)


if __name__ == "__main__":
    main()
