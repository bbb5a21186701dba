"""From bare hosts to a cluster, with everything that has to be delivered in this machine's cache."""

from functools import partial

from benchmarks.bed import Bed
from benchmarks.contest import Contender, Contest
from benchmarks.floor import Floor
from benchmarks.kubeadm import Kubeadm
from kbootstrap.cli.arguments.registration import CHANGES_PENDING


def contest(bed: Bed) -> Contest:
    """`up` as a whole process, against a floor and kubeadm: each from new hosts until nodes and DNS are ready."""
    floor, bare, kubeadm = Floor(bed), Floor(bed, bare=True), Kubeadm(bed)
    nothing_left = partial(bed.kbootstrap, "plan", "--no-diff")
    return Contest(
        "up",
        f"bare hosts to a ready cluster, {len(bed.hosts)} hosts",
        (
            Contender("kbootstrap up", lambda: bed.kbootstrap("up"), prepare=lambda: _bare(bed)),
            Contender("floor", floor.run, prepare=floor.prepare, verify=nothing_left),
            Contender("floor, on bare hosts", bare.run, prepare=bare.prepare, verify=nothing_left),
            Contender("kubeadm, on prepared hosts", kubeadm.run, prepare=kubeadm.prepare),
        ),
    )


def _bare(bed: Bed) -> None:
    """New hosts. Making a plan brings what is missing into the cache, and changes nothing on them."""
    bed.renew()
    bed.kbootstrap("plan", "--no-diff", codes=(CHANGES_PENDING,))
