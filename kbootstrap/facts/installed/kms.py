"""Whether KMS plugins work, by the gRPC request `Status` that an apiserver sends them."""

import base64
import re
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import unquote

from kbootstrap.facts.fact import CommandFact
from kbootstrap.pki.encryption import Provider
from kbootstrap.pki.paths import RUNNING_ENCRYPTION_CONFIG
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

REQUEST_SECONDS = 10
ABSENT = "nothing listens there"
DENIED = "the apiserver, which is root without capabilities, may not write to the socket"
NOT_V2 = "it does not implement KMS v2"

_CURL_ERRORS = {b"7": ABSENT, b"28": "it does not respond", b"denied": DENIED}
_UNIMPLEMENTED = b"12"
_STATUS = re.compile(rb"\r\n\r\n\0....\n.v2\w*(?:\x12(?:([\0-\x7f])|[\x80-\xff].)(.*))?", re.DOTALL)
"""The start of a StatusResponse: gRPC's frame header, `version`, the length of `healthz` if it is short, the rest."""
_SHOWN_CHARACTERS = 120
_RUNNING = sh(rt"""grep -q unix: {RUNNING_ENCRYPTION_CONFIG} || exit 0
sed 's/#.*//' {RUNNING_ENCRYPTION_CONFIG} | grep -oE "unix:/[^\"' ,}}]+" | tr -d '\r' |
  sed -E 's|^unix:(//[^/]*)?||'""")


@dataclass(frozen=True, slots=True)
class KmsFailures(CommandFact[Mapping[str, str]]):
    """Why each plugin that fails does so, by its socket. Without `sockets`, those of the running apiserver are asked.

    With `confined`, the request has no capabilities, like the apiserver's unit. Without a curl that has HTTP/2, as on
    a bare host, only the socket is checked.
    """

    concurrent = True

    sockets: tuple[str, ...] = ()
    confined: bool = True

    @property
    def command(self) -> Script:
        sockets = sh(t"printf '%s\\n' {self.sockets}") if self.sockets else _RUNNING
        return sh(t"""\
{sockets} | sort -u | while read -r socket; do
  confine='{"setpriv --inh-caps=-all --bounding-set=-all" if self.confined else ""}'
  $confine true 2>/dev/null || confine=
  case $socket in
    /@*) set -- --abstract-unix-socket "${{socket#/@}}"; grep -qF " ${{socket#/}}" /proc/net/unix || set -- 7 ;;
    *) set -- --unix-socket "$socket"; $confine test -w "$socket" || set -- denied; [ -S "$socket" ] || set -- 7 ;;
  esac
  if [ $# = 1 ]; then echo " $1"; else
    printf '\\0\\0\\0\\0\\0' | $confine curl --disable --silent --noproxy '*' --include --http2-prior-knowledge "$@" \\
      --max-time {scaled(REQUEST_SECONDS)} --header 'Content-Type: application/grpc' --header 'TE: trailers' \\
      --data-binary @- http://localhost/v2.KeyManagementService/Status 2>/dev/null
    echo " $?"
  fi | base64 | tr -d '\\n'
  printf ' %s\\n' "$socket"
done""")

    def value(self, output: bytes) -> Mapping[str, str]:
        lines = (line.partition(" ") for line in output.decode(errors="replace").splitlines())
        return {socket: why for encoded, _, socket in lines if (why := _failure(base64.b64decode(encoded)))}


def failure_of(plugin: Provider, failures: Mapping[str, str]) -> str:
    """Say why a plugin cannot be used; empty if it can. A KMS v1 plugin only has to respond."""
    why = failures.get(plugin.socket, "")
    is_usable = not why or (why, plugin.api_version) == (NOT_V2, "v1")
    return "" if is_usable else f"the KMS plugin {plugin.name} at {plugin.socket} cannot be used: {why}"


def _failure(output: bytes) -> str:
    response, _, code = output.rstrip().rpartition(b" ")
    if code in _CURL_ERRORS:
        return _CURL_ERRORS[code]
    if error := re.search(rb"grpc-status: ([1-9]\d*)", response):
        message = re.search(rb"grpc-message: (.*)", response)
        return NOT_V2 if error[1] == _UNIMPLEMENTED else _reported(message[1] if message else error[0])
    if status := _STATUS.search(response):
        healthz = (status[2] or b"")[: status[1][0] if status[1] else None]
        return "" if healthz == b"ok" else _reported(healthz)
    return ""


def _reported(text: bytes) -> str:
    return f"it reports {unquote(text.strip())[:_SHOWN_CHARACTERS]!r}"
