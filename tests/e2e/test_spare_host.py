"""A recovery test on one spare host, whose name the running original does not have."""

from dataclasses import replace
from ipaddress import IPv4Network

import pyrage

from kbootstrap.lab.spec import HostSpec, LabSpec
from tests.support.e2e.labs import PREFIX
from tests.support.e2e.object_store import ObjectStore, bucket_target
from tests.support.e2e.shop import Shop

SUBNET = IPv4Network("198.18.217.0/24")
HOSTS = {
    "cp1": HostSpec(address=SUBNET[11], roles=("control-plane",)),
    "w1": HostSpec(address=SUBNET[21], roles=("worker",)),
    "spare": HostSpec(address=SUBNET[12], roles=("control-plane", "worker")),
}


def with_hosts(lab, *names, **changes):
    spec = lab.spec.model_copy(update={"hosts": {name: HOSTS[name] for name in names}})
    return replace(lab, spec=spec, **changes)


def test_the_copy_gets_the_volumes_and_leaves_the_original_alone(testbeds, request):
    lab = testbeds(LabSpec(name=f"{PREFIX}spare", subnet=SUBNET, hosts=HOSTS))
    key, identity = pyrage.x25519.Identity.generate(), lab.directory / "key.txt"
    identity.write_text(f"{key}\n")
    store = ObjectStore(lab.directory / "store", str(SUBNET[1]))
    target = bucket_target(store, "backups", lab.directory)
    target["secrets"] = {"secret_access_key": {"file": str(lab.directory / "s3-secret")}}
    store.start()
    request.addfinalizer(store.stop)
    backup = {"recipients": [str(key.to_public())], "targets": {"offsite": target}}
    settings = {"backup": backup, "addons": {"local-path": {}}}
    original = with_hosts(lab, "cp1", "w1")
    original.write(settings)
    original.run("up").expect()
    original.kubectl("create namespace shop")
    Shop(original, "shop").create()
    original.run("backup", "run").expect()

    (directory := lab.directory / "copy").mkdir()
    copy = with_hosts(lab, "spare", directory=directory)
    copy.write({**settings, "cluster": {"endpoint": {"vip": str(SUBNET[110])}}})
    restore = ("restore", "--from", "offsite", "--identity", str(identity))
    copy.run(*restore, "--dry-run").expect(2, "with their pods: cp1, w1", "NOT RESTORED", "--node HOST")
    copy.run(*restore, "--node", "w1", "--yes").expect(3, "w1 is not a node of the inventory")
    copy.note(copy.run(*restore, "--node", "spare", "--yes").expect(0, "This copy is isolated").timing)

    assert copy.kubectl("get nodes --output=name") == "node/spare"
    Shop(copy, "shop").require_restored()
    Shop(copy, "shop").shell("echo test >/data/table")
    assert Shop(original, "shop").shell("cat /data/table") == "orders"
    kubelet = f"curl --silent --insecure --max-time 5 https://{SUBNET[21]}:10250/healthz"
    assert (original.ssh("cp1", kubelet), copy.ssh("spare", kubelet, check=False)) == ("Unauthorized", "")
    copy.run("status").expect()
    copy.run("reset", "--yes").expect(0, f"spare ({SUBNET[12]})")
    original.run("status").expect()
