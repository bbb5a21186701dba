"""A second run that finds nothing to do, on five hosts with a running cluster."""

import json
import os
import sys
from unittest.mock import patch

from benchmarks.bed import Bed, run
from benchmarks.contest import Contender, Contest
from benchmarks.costs import seconds_of
from benchmarks.peers import Peers, versions
from benchmarks.reading import Exchanges, scripts
from kbootstrap.errors import CommandFailed

LIBRARIES = (
    "import gc, os; gc.disable(); "
    "import cryptography.x509, fabric, jinja2, pydantic.main, rich.console, tenacity, typer, yaml; os._exit(0)"
)
"""What `up` takes without any line of its own, and without a host."""


def contest(bed: Bed, peers: Peers, exchanges: Exchanges) -> Contest:
    """`up` as a whole process, against OpenSSH that sends the same scripts, and two peers with a small deployment."""
    reading, version = scripts(exchanges), versions()
    return Contest(
        "noop",
        f"nothing to do, {len(bed.hosts)} hosts",
        (
            Contender("kbootstrap up", lambda: _up(bed)),
            Contender("parallel ssh, same reading", lambda: bed.ssh.run_all(reading)),
            Contender("importing the libraries", lambda: run([sys.executable, "-c", LIBRARIES], cwd=bed.folder)),
            Contender("`up`, all imported before", lambda: _up_here(bed)),
            Contender(f"pyinfra {version['pyinfra']}", lambda: peers.pyinfra(changes=False)),
            Contender(f"ansible-core {version['ansible-core']}", lambda: peers.ansible(changes=False)),
        ),
    )


def _up(bed: Bed) -> None:
    said = bed.kbootstrap("up", "--json")
    changes = json.loads(said.splitlines()[-1])["changes"]
    if changes:
        raise CommandFailed(f"`kbootstrap up` made {changes} changes where none were due", output=said)


def _up_here(bed: Bed) -> None:
    """In this process, which has imported everything and compiled the templates: no quicker start gains more."""
    with patch.dict(os.environ, bed.environment):
        seconds_of(("up", "--json"), bed.inventory)
