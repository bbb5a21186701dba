"""Benchmark the creation of a cluster on bare hosts, with all artifacts in the local cache."""

from functools import partial

from benchmarks.contest import Candidate, Comparison
from benchmarks.floor import Floor
from benchmarks.kubeadm import Kubeadm
from benchmarks.testbed import Testbed


def contest(testbed: Testbed) -> Comparison:
    """Compare `up` with its lower bound and with kubeadm, each from new hosts until nodes and DNS are ready."""
    floor, bare, kubeadm = Floor(testbed), Floor(testbed, bare=True), Kubeadm(testbed)
    nothing_left = partial(testbed.kbootstrap, "plan", "--no-diff")
    return Comparison(
        "up",
        f"bare hosts to a ready cluster, {len(testbed.hosts)} hosts",
        (
            Candidate("kbootstrap up", lambda: testbed.kbootstrap("up"), prepare=lambda: _bare(testbed)),
            Candidate("floor", floor.run, prepare=floor.prepare, verify=nothing_left),
            Candidate("floor, on bare hosts", bare.run, prepare=bare.prepare, verify=nothing_left),
            Candidate("kubeadm, on prepared hosts", kubeadm.run, prepare=kubeadm.prepare),
        ),
    )


def _bare(testbed: Testbed) -> None:
    testbed.renew()
    testbed.fill_cache()
