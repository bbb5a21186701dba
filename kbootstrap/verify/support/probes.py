"""HTTP probes that hosts send, in one script per host; each is retried until it gets the expected response."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import pytest

from kbootstrap.kube.requests import CURL
from kbootstrap.model.sections.settings import Timeouts
from kbootstrap.shell import Script, joined, sh
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.manifests import NOBODY

REQUEST_SECONDS = 3
DEADLINE_SECONDS = 20
"""kube-proxy's rules lag about a second behind a pod's readiness. Both timeouts are before the inventory's scale."""

_PROBE = sh(t"""\
probe() {{
  while :; do
    reply=$({CURL} --show-error --max-time "$seconds" ${{4:+--header "Host: $4"}} ${{6:+--header "$6"}} "$3" 2>&1)
    case $reply in *"$2"*)
      if [ -z "$5" ] || [ "${{reply#*"$5"}}" = "$reply" ]; then printf '%s\\tok\\n' "$1"; return; fi ;;
    esac
    [ "$(date +%s)" -lt "$deadline" ] || break
    sleep 0.3
  done
  printf '%s\\tfailed\\t%s\\n' "$1" "$(printf %s "$reply" | tr '\\n\\t' '  ' | cut -c1-300)"
}}""")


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
    header: str = ""
    """Another request header, as `NAME: VALUE`."""

    @property
    def key(self) -> str:
        return f"{self.kind} {self.target}"


def script(probes: Sequence[Probe], timeouts: Timeouts) -> Script:
    """Return a shell script that sends all probes in parallel, and prints `ok` or the failure for each."""
    arguments = ((probe.key, probe.expected, probe.url, probe.host, probe.forbidden, probe.header) for probe in probes)
    lines = [sh(t"probe {words} &") for words in arguments]
    deadline = sh(t"deadline=$(( $(date +%s) + {timeouts.scaled(DEADLINE_SECONDS)} ))")
    return joined((sh(t"seconds={timeouts.scaled(REQUEST_SECONDS)}"), deadline, _PROBE, *lines, sh(t"wait")))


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


def _in_pod(address: str, text: Script) -> Script:
    """Return a script that runs `text` without privileges in the network of a local pod, whose image has no curl."""
    return sh(t"""\
for network in /run/netns/*; do
  nsenter --net="$network" ip -oneline address 2>/dev/null | grep -qF ' {address}/' || continue
  exec nsenter --net="$network" --setuid={NOBODY} --setgid={NOBODY} sh <<'END'
{text}
END
done
echo 'no network namespace has the address of the test pod, {address}'""")


def run_probes(
    hosts: HostGroup, probes: Mapping[str, Sequence[Probe]], timeouts: Timeouts, pods: Mapping[str, str] | None = None
) -> ProbeResults:
    """Send the probes from all reachable hosts in parallel or, given its address for each host, from a pod there."""
    scripts = {name: script(own, timeouts) for name, own in probes.items()}
    if pods is not None:
        scripts = {name: _in_pod(pods[name], text) for name, text in scripts.items()}
    return ProbeResults(probes, hosts.run_each(scripts, seconds=DEADLINE_SECONDS + 30))
