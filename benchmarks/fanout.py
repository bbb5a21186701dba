"""Benchmark parallel access to fifty hosts that run only sshd."""

import json

from benchmarks.contest import Candidate, Comparison
from benchmarks.testbed import Testbed
from kbootstrap.errors import CommandFailed, PreflightFailed

HOSTS = 50


def contest(testbed: Testbed) -> Comparison:
    """Compare the `preflight` process with running `true` on all hosts in parallel."""
    return Comparison(
        "fanout",
        f"preflight, {len(testbed.hosts)} bare hosts",
        (
            Candidate("kbootstrap preflight", lambda: _preflight(testbed)),
            Candidate("parallel ssh, `true`", lambda: testbed.ssh.run_all(dict.fromkeys(testbed.hosts, "true"))),
        ),
    )


def _preflight(testbed: Testbed) -> None:
    """Run `preflight` and check that it read every host. The hosts need not pass it."""
    output = testbed.kbootstrap("preflight", "--json", codes=(0, PreflightFailed.exit_code))
    read = [host for host in json.loads(output)["hosts"] if host["identity"]]
    if len(read) != len(testbed.hosts):
        raise CommandFailed(f"`kbootstrap preflight` read {len(read)} of {len(testbed.hosts)} hosts", output=output)
