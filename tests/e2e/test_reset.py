"""`reset` removes everything and leaves bare hosts, on which test_places.py can create a cluster."""

from tests.support.e2e.labs import Shared
from tests.support.e2e.observe import installed_state
from tests.support.e2e.testbed import Testbed


def test_reset_requires_confirmation(shared: Testbed) -> None:
    outcome = shared.run("reset")
    assert outcome.code != 0
    assert "Traceback" not in outcome.text
    shared.require_converged()


def test_reset_leaves_the_hosts_as_they_were(shared: Testbed, shared_cluster: Shared) -> None:
    assert installed_state(shared) != shared_cluster.found
    try:
        done = shared.run("reset", "--yes").expect()
        assert "/var/lib/containerd (images and containers" in done.text.partition("Left on cp3")[2]
        shared.ssh("cp3", "rm -r /var/lib/containerd/*")
        assert installed_state(shared) == shared_cluster.found
        shared.run("reset", "--yes").expect()
    except BaseException:
        shared_cluster.remove()
        raise
    shared_cluster.first_up = None
