"""External DNS names: which ones a host resolves, and whether the cluster DNS on that host resolves them too."""

import base64
from collections.abc import Iterable, Sequence

from kbootstrap.facts.network.dns import dns_query
from kbootstrap.model.sections.settings import Timeouts
from kbootstrap.shell import Script, sh
from kbootstrap.verify.support.queries import RESPONSE_SECONDS

MAX_NAMES = 5
"""The number of names to try; one that resolves is enough."""


_RCODES = {0: "found", 2: "server failure (SERVFAIL)", 3: "no such name (NXDOMAIN)", 5: "refused"}
"""Descriptions of DNS response codes (RFC 1035)."""


def lookup_script(names: Iterable[str], timeouts: Timeouts) -> Script:
    """A script that looks up `names` and the host's package and image servers, and prints the names that resolve.

    In an air-gapped network, possibly none of them resolves.
    """
    seconds = timeouts.scaled(RESPONSE_SECONDS)
    return sh(t"""\
sources=$(grep -ohsE 'https?://[^]/":@ ]+' /etc/apt/sources.list /etc/apt/sources.list.d/* /etc/yum.repos.d/* \
/etc/containerd/certs.d/*/hosts.toml | sed 's,.*//,,' | sort -u)
for name in $(printf '%s\\n' {[*names]} $sources | head -n {MAX_NAMES}); do
  ! timeout {seconds} getent -s dns ahostsv4 "$name." >/dev/null || echo "found $name" &
done
wait
""")


def resolved_names(output: str) -> tuple[str, ...]:
    """Parse the resolved names from the output of the `lookup_script` script."""
    return tuple(line.split()[1] for line in output.splitlines() if line.startswith("found "))


def query_script(address: str, port: int, names: Sequence[str], timeouts: Timeouts) -> Script:
    """A script that queries a name server for each name twice, since a packet may be lost."""
    questions = [base64.b64encode(dns_query(name)).decode() for name in (*names, *names)]
    seconds = timeouts.scaled(RESPONSE_SECONDS)
    return sh(t"""\
for question in {questions}; do
  echo answer $(bash -c "exec 3<>/dev/udp/{address}/{port}; echo $question | base64 -d >&3; timeout {seconds} \
head -c 12 <&3" | od -An -tu1)
done
""")


def query_result(output: str) -> str:
    """Parse the output of the `query_script` script: `found` if any name resolved, else the error."""
    headers = [line.split()[1:] for line in output.splitlines() if line.startswith("answer ")]
    codes = [int(header[3]) % 16 for header in headers if len(header) > 3]
    return _RCODES.get(min(codes), f"code {min(codes)}") if codes else "no response"
