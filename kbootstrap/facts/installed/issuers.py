"""Whether a control-plane host can reach an OIDC issuer in the way that its apiserver does."""

import json
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.model.sections.authentication import DISCOVERY_PATH
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

REQUEST_SECONDS = 3
MAX_BYTES = 2**16
_SHOWN_CHARACTERS = 200


@dataclass(frozen=True, slots=True)
class IssuerFailure(CommandFact[str]):
    """Why an issuer's discovery document is unusable; empty if it is valid, or if no running apiserver uses it.

    The request has the HTTP proxy variables of the process of `unit`. `config` is its authentication configuration.
    """

    concurrent = True

    url: str
    ca: PurePosixPath | None
    unit: str
    config: PurePosixPath

    @property
    def command(self) -> Script:
        document = self.url.removesuffix("/") + DISCOVERY_PATH
        return sh(t"""\
environment=/proc/$(systemctl show --property=MainPID --value {self.unit})/environ
[ -r "$environment" ] && grep -qF {self.url} {self.config} || exit 0
unset https_proxy HTTPS_PROXY no_proxy NO_PROXY all_proxy ALL_PROXY
set -f
for variable in $(tr '\\0' '\\n' <"$environment" | tr -d ' ' | grep -iE '^(https|no)_proxy='); do
  export "$variable"
done
curl --disable --silent --globoff --location --max-time {scaled(REQUEST_SECONDS)} \\
  {sh(t"--cacert {self.ca} ") if self.ca else Script()}--write-out '\\n%{{http_code}} %{{errormsg}}' {document} |
  tail -c {MAX_BYTES} | tr -d '\\036'""")

    def value(self, output: bytes) -> str:
        if not output:
            return ""
        body, _, last = output.decode(errors="replace").rpartition("\n")
        code, _, error = last.partition(" ")
        if error or code != str(HTTPStatus.OK.value):
            return error or f"HTTP {code} for {DISCOVERY_PATH}"
        try:
            named = str(json.loads(body)["issuer"])
        except ValueError, LookupError, TypeError:
            return f"{DISCOVERY_PATH} is not a discovery document"
        return "" if named == self.url else f"its discovery document names the issuer {named[:_SHOWN_CHARACTERS]!r}"
