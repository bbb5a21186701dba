"""Names outside of the cluster: which of them a host finds, and whether the cluster's DNS on it finds them, too."""

import base64
from collections.abc import Iterable, Sequence
from shlex import quote

from kbootstrap.facts.dns import dns_query
from kbootstrap.model.settings import Timeouts
from kbootstrap.verify.queries import ANSWER_SECONDS

TRIED = 5
"""Names; one that is found is enough."""

_FIND = """\
sources=$(grep -ohsE 'https?://[^]/":@ ]+' /etc/apt/sources.list /etc/apt/sources.list.d/* \
/etc/containerd/certs.d/*/hosts.toml | sed 's,.*//,,' | sort -u)
for name in $(printf '%s\\n' {names} $sources | head -n {tried}); do
  ! timeout {seconds} getent -s dns ahostsv4 "$name." >/dev/null || echo "found $name" &
done
wait
"""

_ASK = """\
for question in {questions}; do
  echo answer $(bash -c "exec 3<>/dev/udp/{address}/{port}; echo $question | base64 -d >&3; timeout {seconds} \
head -c 12 <&3" | od -An -tu1)
done
"""

_MEANING = {0: "found", 2: "it could not ask (SERVFAIL)", 3: "no such name (NXDOMAIN)", 5: "refused"}
"""Of the code in a name server's answer (RFC 1035)."""


def finding(names: Iterable[str], timeouts: Timeouts) -> str:
    """Shell that prints which names the host's name servers know: of these, and of its sources of packages and images.

    In a closed network there may be none.
    """
    seconds = timeouts.scaled(ANSWER_SECONDS)
    return _FIND.format(names=" ".join(map(quote, names)), tried=TRIED, seconds=seconds)


def found(output: str) -> tuple[str, ...]:
    """The names that `finding` has found."""
    return tuple(line.split()[1] for line in output.splitlines() if line.startswith("found "))


def asking(address: str, port: int, names: Sequence[str], timeouts: Timeouts) -> str:
    """Shell that asks a name server for all names, twice, as a packet may get lost."""
    questions = " ".join(_question(name) for name in (*names, *names))
    seconds = timeouts.scaled(ANSWER_SECONDS)
    return _ASK.format(questions=questions, address=address, port=port, seconds=seconds)


def answer(output: str) -> str:
    """What came of `asking`: `found` when one of the names was, else what was said instead."""
    headers = [line.split()[1:] for line in output.splitlines() if line.startswith("answer ")]
    codes = [int(header[3]) % 16 for header in headers if len(header) > 3]
    return _MEANING.get(min(codes), f"code {min(codes)}") if codes else "no answer"


def _question(name: str) -> str:
    return base64.b64encode(dns_query(name)).decode()
