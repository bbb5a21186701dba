"""A problem that `status` reports."""

from dataclasses import dataclass

SHOW_DNS_ENDPOINTS = "kubectl -n kube-system get services,endpointslices -l k8s-app=kube-dns -o wide"
RESTORE_FILES = "`kbootstrap up` restores its files"


@dataclass(frozen=True, slots=True)
class HealthProblem:
    """A health problem: `where` it is, `what` is wrong, and `advice` whose commands work despite the problem."""

    where: str
    what: str
    advice: str
