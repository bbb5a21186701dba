"""Benchmark the creation of a cluster against kubeadm, with all artifacts in the local cache."""

from functools import partial

from benchmarks.contest import Candidate, Comparison
from benchmarks.kubeadm import Kubeadm
from benchmarks.prepared import BEFORE_KUBERNETES, install
from benchmarks.testbed import Testbed


def contests(testbed: Testbed) -> tuple[Comparison, Comparison]:
    """Compare both from bare hosts, and both from prepared ones, until the nodes and DNS are ready."""
    kubeadm, up = Kubeadm(testbed), partial(testbed.kbootstrap, "up")

    def bare() -> None:
        testbed.renew()
        testbed.fill_cache()

    def prepared() -> None:
        testbed.renew()
        install(testbed.cluster, BEFORE_KUBERNETES)

    def kubeadm_from_bare() -> None:
        kubeadm.install()
        kubeadm.run()

    def kubeadm_prepared() -> None:
        kubeadm.renew()
        kubeadm.install()

    on_bare = (Candidate("kbootstrap up", up, bare), Candidate("kubeadm", kubeadm_from_bare, kubeadm.renew))
    on_prepared = (Candidate("kbootstrap up", up, prepared), Candidate("kubeadm", kubeadm.run, kubeadm_prepared))
    return (
        Comparison("up", f"a new cluster on {len(testbed.hosts)} bare hosts", on_bare),
        Comparison("up", "… on prepared hosts", on_prepared),
    )
