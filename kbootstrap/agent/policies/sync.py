"""Reads and edits what kube-router passes to iptables-restore: all its chains, as they are to be after a sync.

The names are those of pkg/controllers/netpol in its releases 2.10 to 2.12.
"""

from __future__ import annotations

import re
from typing import NamedTuple

_POLICY = r"KUBE-NWPLCY-(?!(?:DEFAULT|COMMON|TAIL)\b)\w+"
_POD = re.compile(r"^-A KUBE-ROUTER-INPUT .* -s (\S+) -j KUBE-POD-FW-", re.MULTILINE)
_TO_PODS = re.compile(r"^-A KUBE-ROUTER-\w+ .* -j KUBE-POD-FW-.*\n", re.MULTILINE)
_ACCEPTS = re.compile(r"^-A KUBE-ROUTER-\w+ .* -j (?:ACCEPT|KUBE-NWPLCY-TAIL) *\n", re.MULTILINE)


class Sync(NamedTuple):
    """The rules to restore, and the addresses of the pods that they cover; None if there is no policy."""

    rules: str
    pods: frozenset[str] | None


def read_sync(text: str) -> Sync:
    """Return kube-router's rules without their side effects.

    They would accept all that the policies allow, ahead of the host's own firewall. Without a policy, no packet needs
    to pass through the pods' chains.
    """
    rules = _ACCEPTS.sub("", text)
    declared, deleted = (set(re.findall(f"^{start}({_POLICY})", text, re.MULTILINE)) for start in (":", "-X "))
    return Sync(rules, frozenset(_POD.findall(text))) if declared - deleted else Sync(_TO_PODS.sub("", rules), None)
