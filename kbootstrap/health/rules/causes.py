"""Order a cluster's problems so that causes precede their symptoms, whose advice may be drastic."""

from collections.abc import Iterable

from kbootstrap.errors import Problem
from kbootstrap.health.status.status import Status
from kbootstrap.pki.certificate import is_premature

_LAYERS = (
    {"host-unreachable"},
    {"credentials-missing", "etcd-disk-full"},
    {"etcd-emptied", "etcd-split"},
)
"""The codes of faults on which daemons fail, deepest first."""


def is_expiry(status: Status, problem: Problem) -> bool:
    """Whether a problem is a certificate that has expired or is not yet valid, not one that is only due."""
    due = status.due_certificates.get(problem.where) if problem.code == "certificate-expiring" else None
    return due is not None and (due.not_after <= status.seen_at or is_premature(due.not_before, status.seen_at))


def causes_first(status: Status, problems: Iterable[Problem]) -> list[Problem]:
    """Return the problems with expired certificates and faults of hosts first, and otherwise in their order."""

    def depth(problem: Problem) -> int:
        layers = (number for number, codes in enumerate(_LAYERS) if problem.code in codes)
        return -1 if is_expiry(status, problem) else next(layers, len(_LAYERS))

    return sorted(problems, key=depth)
