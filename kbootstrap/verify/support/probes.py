"""HTTP probes that hosts send, in one script per host; each is retried until it gets the expected response."""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import pytest

from kbootstrap.kube.requests import CURL
from kbootstrap.model.sections.settings import Timeouts
from kbootstrap.verify.support.fanout import HostGroup

REQUEST_SECONDS = 3
DEADLINE_SECONDS = 20
"""kube-proxy's rules lag about a second behind a pod's readiness. Both timeouts are before the inventory's scale."""

_PROBE = """\
probe() {
  while :; do
    reply=$(CURL --show-error --max-time "$seconds" ${4:+--header "Host: $4"} "$3" 2>&1)
    case $reply in *"$2"*)
      if [ -z "$5" ] || [ "${reply#*"$5"}" = "$reply" ]; then printf '%s\\tok\\n' "$1"; return; fi ;;
    esac
    [ "$(date +%s)" -lt "$deadline" ] || break
    sleep 0.3
  done
  printf '%s\\tfailed\\t%s\\n' "$1" "$(printf %s "$reply" | tr '\\n\\t' '  ' | cut -c1-300)"
}""".replace("CURL", CURL)


@dataclass(frozen=True, slots=True)
class Probe:
    """An HTTP request: its kind and target, the URL, the text that the response must contain, and the Host header if
    it differs from the URL."""

    kind: str
    target: str
    url: str
    expected: str
    host: str = ""
    forbidden: str = ""
    """What the response must not contain."""

    @property
    def key(self) -> str:
        return f"{self.kind} {self.target}"


def script(probes: Sequence[Probe], timeouts: Timeouts) -> str:
    """Return a shell script that sends all probes in parallel, and prints `ok` or the failure for each."""
    lines = [
        f"probe {shlex.join((probe.key, probe.expected, probe.url, probe.host, probe.forbidden))} &" for probe in probes
    ]
    deadline = f"deadline=$(( $(date +%s) + {timeouts.scaled(DEADLINE_SECONDS)} ))"
    return "\n".join((f"seconds={timeouts.scaled(REQUEST_SECONDS)}", deadline, _PROBE, *lines, "wait"))


def failed_targets(probes: Sequence[Probe], kind: str, output: str) -> Mapping[str, str]:
    """Parse `script`'s output: return the actual response or error of each failed probe of `kind`, by target."""
    rows = [line.split("\t") for line in output.splitlines()]
    results = {row[0]: row[1:] for row in rows if len(row) > 1}
    lost = output.strip()[-200:] or "no response"
    responses = {probe.target: results.get(probe.key, ["", lost]) for probe in probes if probe.kind == kind}
    return {target: " ".join(words[1:]) or "no response" for target, words in responses.items() if words[:1] != ["ok"]}


@dataclass(frozen=True, slots=True)
class ProbeResults:
    """The HTTP probes that each host sent and the output of its probe script, by host."""

    probes: Mapping[str, Sequence[Probe]]
    output: Mapping[str, str]

    def failures(self, host: str, kind: str) -> Mapping[str, str]:
        """The targets of a host's failed probes of one kind, with the actual response or error."""
        if host not in self.output:
            pytest.skip("the host is unreachable, or its pod is not running; another test reports it")
        return failed_targets(self.probes[host], kind, self.output[host])


def run_probes(hosts: HostGroup, probes: Mapping[str, Sequence[Probe]], timeouts: Timeouts) -> ProbeResults:
    """Send the probes from all reachable hosts in parallel."""
    scripts = {name: script(own, timeouts) for name, own in probes.items()}
    return ProbeResults(probes, hosts.run_each(scripts, seconds=DEADLINE_SECONDS + 30))
