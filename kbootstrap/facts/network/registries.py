"""Whether a host can pull an image, tested before it has a container runtime."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Self

from kbootstrap.artifacts.http.registry import MANIFEST_TYPES
from kbootstrap.facts.fact import Fact
from kbootstrap.shell import Script, joined, sh
from kbootstrap.transport.timeouts import scaled

_SECONDS = 10

# A minimal Debian has no curl yet, and no CAs. apt cannot name the manifest's type, for which some registries send 404.
_RESPONDS = sh(t"""\
responds() {{
  unset no_proxy NO_PROXY HTTPS_PROXY all_proxy ALL_PROXY
  export http_proxy="$2" https_proxy="$2" LC_ALL=C
  if command -v curl >/dev/null; then
    curl --disable --silent --globoff --head --location "$3" --max-time {scaled(_SECONDS)} --output /dev/null \\
      --header 'Accept: {MANIFEST_TYPES}' \\
      --write-out '%{{http_code}} %{{content_type}}' --url "$1" | grep -qE '^(401|200 application/)'
  else
    work=$(mktemp -d) || return
    echo 'Dir::Etc {{ main /dev/null; parts /dev/null; }};
      Acquire {{ Retries 0; https::Verify-Peer no; }};' >"$work/conf"
    {{ APT_CONFIG=$work/conf timeout {scaled(_SECONDS)} /usr/lib/apt/apt-helper download-file "$1" "$work/manifest"
      cat "$work/manifest"; rm -rf "$work"; }} 2>&1 | grep -E 'schemaVersion|^ +40[14] ' >/dev/null
  fi
}}""")


@dataclass(frozen=True, slots=True)
class ManifestReachable(Fact[bool]):
    """Whether the host gets the manifest at `url`, or is asked to log in.

    Redirects are followed: registry.k8s.io responds in networks that block the servers it redirects to.
    """

    url: str
    verify: bool = True
    proxy: str = field(default="", repr=False)

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        arguments = ((fact.url, fact.proxy, "--no-insecure" if fact.verify else "--insecure") for fact in facts)
        tests = (sh(t"(responds {words} && echo {number}) </dev/null &") for number, words in enumerate(arguments))
        return joined((_RESPONDS, *tests, sh(t"wait")))

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, bool]:
        return {fact: str(number).encode() in output.split() for number, fact in enumerate(facts)}
