"""The kubectl command line that steps and facts use on a control-plane host, and its retries."""

from kbootstrap.components.binaries import KUBECTL
from kbootstrap.kube.requests import ADMIN_CONF
from kbootstrap.shell import Script, joined, sh
from kbootstrap.transport.timeouts import scaled

CACHE = "/var/cache/kbootstrap/kubectl"
"""kubectl's discovery cache, so that later calls need only one request."""

REQUEST_TIMEOUT = 10
"""The default timeout of a request, in seconds."""

ADMIN_KUBECTL = (str(KUBECTL.path()), f"--kubeconfig={ADMIN_CONF}", f"--cache-dir={CACHE}")

FIELD_MANAGER = "kbootstrap"

_DROPPED_CONNECTION = ("http2: client connection lost", "sent GOAWAY", "reset by peer", ": EOF", "unexpected EOF")
"""How client-go reports it (k8s.io/apimachinery/pkg/util/net). An overloaded apiserver misses the client's pings."""

_TRANSIENT_ERRORS = (
    "already allocated",  # a Service address that a killed run is still requesting
    "in the time allotted",
    "unable to handle the request",
    "etcdserver: ",
    "Client.Timeout",
    "connection refused",
    "TLS handshake timeout",  # fixed at 10 s in kubectl, which is too short on slow hosts
    *_DROPPED_CONNECTION,
    "no matches for kind",  # its CRD has just been applied
    "conditions accessor error",  # also for a new CRD
    "error looking up service account",  # in a new namespace
)
"""Transient API errors. Those without a comment come from an apiserver that has just started."""

TRIES = 5
"""The number of attempts, one second apart; more on slow hosts."""


def kubectl(arguments: Script, *, timeout: int = REQUEST_TIMEOUT) -> Script:
    """Shell that runs kubectl as administrator. `timeout` is in seconds per request, before scaling."""
    return sh(t"{ADMIN_KUBECTL} --request-timeout={scaled(timeout)}s {arguments}")


def with_retries(command: Script) -> Script:
    """Shell that retries an idempotent command on transient API errors, and discards its output."""
    transient = joined((sh(t"*'{text}'*") for text in _TRANSIENT_ERRORS), "|")
    return sh(t"""\
tries={scaled(TRIES)}
until reply=$({command} 2>&1 >/dev/null); do
  case $reply in {transient}) tries=$((tries - 1)) ;; *) tries=0 ;; esac
  if [ $tries -eq 0 ]; then printf '%s\\n' "$reply" >&2; exit 1; fi
  sleep 1
done""")
