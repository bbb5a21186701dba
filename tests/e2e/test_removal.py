"""Settings removed from the inventory are removed from the hosts and the cluster; unmanaged ones are kept."""

from collections.abc import Iterator

import pytest

from tests.support.e2e.testbed import Testbed

HOSTS = ("cp1", "w1")
THEIRS = "/etc/containerd/certs.d/theirs.example"
SYSCTL = "net.ipv4.tcp_keepalive_time"

_ON_HOST = f"""\
find /etc/containerd/certs.d -type f -exec sha256sum {{}} + | sort
grep -v ^# /etc/sysctl.d/90-kbootstrap.conf; sysctl {SYSCTL}
ls /etc/systemd/system"""
_OF_NODES = (
    "get nodes --output=jsonpath='{range .items[*]}{.metadata.name} {.metadata.labels} {.spec.taints}{\"\\n\"}{end}'"
)

OLD = """\
---
apiVersion: v1
kind: ConfigMap
metadata: {name: old, namespace: kube-system, labels: {app.kubernetes.io/managed-by: kbootstrap}}
"""


def state(testbed: Testbed) -> dict[str, str]:
    """Return the state that this test's settings could change."""
    return {**testbed.on_all(_ON_HOST, list(HOSTS)), "nodes": testbed.kubectl(_OF_NODES)}


@pytest.fixture
def theirs(shared: Testbed) -> Iterator[None]:
    """A label, a taint and a registry that kbootstrap does not manage."""
    shared.ssh("w1", f"mkdir {THEIRS}; echo 'server = \"https://theirs.example\"' >{THEIRS}/hosts.toml")
    shared.kubectl("label node w1 theirs=x")
    shared.kubectl("taint node w1 theirs=x:PreferNoSchedule")
    yield
    shared.ssh("w1", f"rm -r {THEIRS}")
    shared.kubectl("label node w1 theirs-")
    shared.kubectl("taint node w1 theirs-")


def test_what_leaves_the_inventory_leaves_the_cluster(shared: Testbed, theirs: None) -> None:
    before = state(shared)
    (shared.directory / "password").touch(mode=0o600)
    (shared.directory / "password").write_text("s3cret\n")
    login = {"mirrors": ["https://mirror.example"], "username": "puller", "password_file": "password"}
    more = {
        "hosts": {
            "cp1": {"roles": ["control-plane", "worker"]},
            "w1": {"labels": {"example.com/disk": "fast"}, "taints": ["example.com/disk=fast:PreferNoSchedule"]},
        },
        "containerd": {"registries": {"quay.io": login}},
        "host": {"sysctls": {SYSCTL: "1234"}},
    }
    try:
        shared.write(more)
        shared.run("up").expect()
        added = state(shared)
        assert {name for name, found in added.items() if found != before[name]} == before.keys()
        shared.require_converged()
    finally:
        shared.write({})
        planned = shared.plan()
        shared.run("up").expect()
    titles = {
        "set kernel parameters",
        "remove files of registry quay.io",
    }
    assert all(titles <= {*planned[host]} for host in HOSTS), planned
    assert {"label node cp1", "label node w1"} <= {*planned["cp1"]}
    assert state(shared) == before
    shared.require_converged()
    shared.run("verify", "--hosts-only").expect()


def test_an_object_of_an_earlier_release_is_deleted(shared: Testbed) -> None:
    shared.ssh("cp1", f"printf '%s' '{OLD}' | tee -a /etc/kubernetes/addons/rbac.yaml | kubectl apply --filename=-")
    assert shared.plan() == {"cp1": ["apply rbac"]}
    shared.run("up").expect()
    assert shared.kubectl("--namespace=kube-system get configmap old --ignore-not-found") == ""
    shared.require_converged()
