"""Advice that several rules share."""

from kbootstrap.errors import Advice, Problem

SHOW_DNS_ENDPOINTS = (
    "kubectl -n kube-system get services,endpointslices -l k8s-app=kube-dns -o wide;"
    " if that lists endpoints, the API was too slow: raise `timeouts.scale`"
)
RESTORE_FILES = Advice("{} restores its files", "up")

REVERT_OBJECTS = Advice("{} reverts changes to its objects; otherwise: ", "up")


MAX_EVIDENCE = 400


def unknown(where: str, question: str, advice: str) -> Problem:
    """Return the problem for an answer that stayed late. `advice` must not lose data: the part may well be working."""
    return Problem.of(where, "state-unknown", f"unknown {question}", "ask again in a minute; if it stays so, " + advice)
