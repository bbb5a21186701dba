"""A new Service of type LoadBalancer gets an address from each pool, and responds there."""

from ipaddress import ip_address

import pytest

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import address_pools
from kbootstrap.model.sections.address_pools import AddressRange
from kbootstrap.urls import url_host
from kbootstrap.verify.runner.session import SPEC
from kbootstrap.verify.support import manifests, waiting
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.kube import Kube
from kbootstrap.verify.support.probes import DEADLINE_SECONDS, Probe, run_probes
from kbootstrap.verify.support.sandbox import Pods, Sandbox
from kbootstrap.waiting import poll


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test once per pool that is not reserved."""
    pools = address_pools(metafunc.config.stash[SPEC].cluster.settings.addons)
    metafunc.parametrize("pool", [name for name, pool in pools.items() if pool.auto_assign])


def test_address(api: Kube, stage: Sandbox, pods: Pods, cluster: Cluster, hosts: HostGroup, pool: str) -> None:
    """A Service gets an address from the pool, at which a node reaches it."""
    ranges = address_pools(cluster.settings.addons)[pool].ranges
    families = sorted({f"IPv{span.first.version}" for span in ranges})
    body = manifests.load_balancer(pool, families)
    stage.create(body)
    path = f"{manifests.collection_path(stage.namespace, body)}/{body['metadata']['name']}"

    def addresses() -> list[str]:
        return [entry["ip"] for entry in api.get(path)["status"].get("loadBalancer", {}).get("ingress", ())]

    seconds = DEADLINE_SECONDS * cluster.settings.timeouts.scale
    if not poll(addresses, seconds, waiting.INTERVAL):
        events = api.items(f"/api/v1/namespaces/{stage.namespace}/events", fieldSelector="reason=AllocationFailed")
        if any("no available IPs" in event["message"] for event in events):
            pytest.skip("all addresses of the pool are in use")
    found = [AddressRange(address, address) for address in map(ip_address, addresses())]
    inside = [one.first for one in found if any(map(one.overlaps, ranges))]
    assert len(inside) == len(families), "kubectl -n metallb-system logs deployment/metallb-controller"
    urls = {str(address): f"http://{url_host(address)}:{manifests.SERVICE_PORT}/hostname" for address in inside}
    probes = [Probe("load-balancer", address, url, f"{manifests.APP}-") for address, url in urls.items()]
    node = next((name for name in pods.ready if name in hosts.remotes), "")
    results = run_probes(hosts, {node: probes} if node else {}, cluster.settings.timeouts)
    assert results.failures(node, "load-balancer") == {}, "the Service does not respond at these addresses"
