"""Advice that several rules share."""

from collections.abc import Sequence

from kbootstrap.errors import Advice, Problem

SHOW_DNS_ENDPOINTS = (
    "kubectl -n kube-system get services,endpointslices -l k8s-app=kube-dns -o wide;"
    " if that lists endpoints, the API was too slow: raise `timeouts.scale`"
)
RESTORE_FILES = Advice("{} restores its files", "up")
CORRECT_MTU = Advice(
    "correct the MTU of the network between these hosts, or set a lower `flannel.mtu` and run {}", "up"
)
RESTORE_DRIFT = Advice("{} restores them; {} shows the differences first", "up", "plan")

REVERT_OBJECTS = Advice("{} reverts changes to its objects; otherwise: ", "up")


MAX_EVIDENCE = 400


def with_reason(what: str, reason: str) -> str:
    """Return a statement, followed by the reason for which a request has failed, if that is known."""
    return f"{what} ({reason[:MAX_EVIDENCE]})" if reason else what


def unknown(where: str, question: str, advice: str) -> Problem:
    """Return the problem for an answer that stayed late. `advice` must not lose data: the part may well be working."""
    return Problem.of(where, "state-unknown", f"unknown {question}", "ask again in a minute; if it stays so, " + advice)


def guess(advice: str, ruled_out: Sequence[str] = ()) -> str:
    """Return advice whose cause was not checked. It begins with the likeliest cause."""
    return (f"ruled out: {', '.join(ruled_out)}; " if ruled_out else "") + "a guess: " + advice
