"""Benchmark an `up` with nothing to change, on a running cluster of five hosts."""

import json
import sys
from collections.abc import Mapping

from benchmarks.contest import Candidate, Comparison
from benchmarks.peers import Peers, versions
from benchmarks.testbed import Testbed, run
from kbootstrap.errors import CommandFailed

LIBRARIES = (
    "import gc, os; gc.disable(); "
    "import cryptography.x509, fabric, jinja2, pydantic.main, rich.console, tenacity, typer, yaml; os._exit(0)"
)
"""Imports only the libraries that `up` needs."""


def contest(testbed: Testbed, peers: Peers, reading: Mapping[str, str]) -> Comparison:
    """Compare the `up` process with OpenSSH sending the same scripts, and with pyinfra and Ansible."""
    version = versions()
    return Comparison(
        "noop",
        f"no-op run, {len(testbed.hosts)} hosts",
        (
            Candidate("kbootstrap up", lambda: up_without_changes(testbed)),
            Candidate("parallel ssh, the facts of its plan", lambda: testbed.ssh.run_all(reading)),
            Candidate("importing the libraries", lambda: run([sys.executable, "-c", LIBRARIES], cwd=testbed.directory)),
            Candidate(f"pyinfra {version['pyinfra']}", lambda: peers.pyinfra(changes=False)),
            Candidate(f"ansible-core {version['ansible-core']}", lambda: peers.ansible(changes=False)),
        ),
    )


def up_without_changes(testbed: Testbed) -> None:
    """Run `up`. Raises CommandFailed if it changes anything."""
    output = testbed.kbootstrap("up", "--json")
    changes = json.loads(output.splitlines()[-1])["changes"]
    if changes:
        raise CommandFailed(f"`kbootstrap up` made {changes} changes where none were expected", output=output)
