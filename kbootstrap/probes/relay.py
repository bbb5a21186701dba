"""The relay on a node, which accepts connections on the host's loopback and continues them from a pod's network.

It needs only SSH, so it works without the API and the kubelet. It ends with its stdin or with the pod.
"""

from collections.abc import Sequence

from kbootstrap.resources import source
from kbootstrap.shell import Script, sh

_LISTEN = source(__package__, "listen.pl")
"""Opens listeners that the next command inherits. A socket stays in the namespace in which it was opened."""

_RELAY = source(__package__, "relay.pl")


def relay_command(targets: Sequence[str], timeout: float) -> Script:
    """Return shell code that runs the relay for `$process`. Its first line is a port for each target, or an error.

    The target `HOST PORT` is forwarded. For `NAME`, an HTTP request tells whether the pod's name server resolves it.
    For an empty target, every HTTP request succeeds.
    """
    return sh(t"""\
exec 2>&1
resolver=$(awk '$1 == "nameserver" {{ print $2; exit }}' "$process/root/etc/resolv.conf") || exit 1
exec perl -e {_LISTEN} {len(targets)} nsenter --net="$process/ns/net" \\
  perl -e {_RELAY} "$process" "$resolver" {timeout + 2:.0f} {targets}
""")
