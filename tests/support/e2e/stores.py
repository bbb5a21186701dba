"""Requests to the stores of metrics and logs, from the first control-plane host."""

import shlex

from tests.support.e2e.testbed import Testbed

PORTS = {"monitoring": 8428, "logs": 9428}
FOUND_OPEN = ("gets no data from any port", "which no NetworkPolicy stops")
"""From the titles of the two tests of `verify` that fail for an open store."""


def token(testbed: Testbed, addon: str) -> str:
    """The token in the add-on's Secret; empty in a cluster of a release without it."""
    template = "'{{.data.token | base64decode}}'"
    return testbed.kubectl(f"-n {addon} get secret credential --ignore-not-found -o go-template={template}")


def ask(
    testbed: Testbed, addon: str, path: str, *, pod: str = "", port: int = 0, curl: str = "", bearer: str = ""
) -> str:
    """Return the body of the response of the add-on's Service, or of one pod, to a client with the credential."""
    target = f"pod {pod} -o jsonpath={{.status.podIP}}" if pod else f"service {addon} -o jsonpath={{.spec.clusterIP}}"
    url = f"http://{testbed.kubectl(f'-n {addon} get {target}')}:{port or PORTS[addon]}{path}"
    command = f"curl --silent --show-error --globoff --noproxy '*' --max-time 30 --header @- {curl} {shlex.quote(url)}"
    return testbed.ssh(
        testbed.control_planes[0], command, stdin=f"Authorization: Bearer {bearer or token(testbed, addon)}"
    )
