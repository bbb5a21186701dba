"""Secrets: encrypted at rest, and every access is audited."""

import pytest

from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.verify.support import manifests
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.queries import etcdctl
from kbootstrap.verify.support.sandbox import Sandbox

ENCRYPTED = "k8s:enc:"
"""The prefix of a stored value with any provider but `identity`."""


@pytest.mark.usefixtures("own_cluster")
def test_encryption_at_rest(stage: Sandbox, hosts: HostGroup, cluster: Cluster) -> None:
    """A Secret that was written through the API is not readable in etcd."""
    if cluster.settings.kube_apiserver.encryption == "none":
        pytest.skip("disabled in the inventory")
    members = [host.name for host in cluster.etcd_members if host.name in hosts.remotes]
    key = f"/registry/secrets/{stage.namespace}/{manifests.SECRET}"
    stored = sh(t"{etcdctl(cluster)} get --print-value-only {key}")
    read = hosts.run(sh(t"{stored} | head --bytes={len(ENCRYPTED)} | tr --complement '[:print:]' '.'"), members[:1])
    assert list(read.values()) == [ENCRYPTED], "the prefix of the value in etcd"


@pytest.mark.usefixtures("own_cluster")
def test_audit_log(stage: Sandbox, hosts: HostGroup, cluster: Cluster) -> None:
    """The requests of the live checks appear in an apiserver's audit log."""
    if cluster.settings.kube_apiserver.audit_log_days == 0:
        pytest.skip("disabled in the inventory")
    if cluster.settings.kube_apiserver.audit_policy is not None:
        pytest.skip("the inventory's own audit policy may omit them")
    control_planes = [host.name for host in cluster.control_planes]
    search = sh(
        t"tail --bytes=20M /var/log/kubernetes/audit/audit.log | grep --count --fixed-strings {stage.namespace}"
    )
    counts = hosts.run(sh(t"{search} || true"), control_planes)
    found = [name for name, count in counts.items() if count.isdigit() and int(count) > 0]
    assert found != [], f"lines about {stage.namespace} in the audit logs"
