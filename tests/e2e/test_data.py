"""`node` and `reset` delete only the data that they name. Each test continues from the previous one."""

import base64
import io
import json
import re
import signal
import tarfile
import time
from dataclasses import replace
from ipaddress import IPv4Network

import pytest

from kbootstrap.errors import Interrupted
from kbootstrap.lab.spec import standard
from kbootstrap.resources import directory
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.lifecycle import Life, bare_hosts
from tests.support.e2e.observe import installed_state
from tests.support.e2e.releases import RELEASE_HOSTS, current_artifacts, with_release
from tests.support.e2e.testbed import CHANGES, SLOWDOWN, Testbed
from tests.support.e2e.versions import lab_release

SUBNET = IPv4Network("198.18.143.0/24")
VOLUMES = "/opt/local-path-provisioner"
KEPT = "/var/backups/kbootstrap"
GO = ("--yes", "--no-verify")

ORIGINALS = {
    "w1": ("/usr/local/bin/ctr", "/etc/crictl.yaml", "/etc/containerd/config.toml"),
    "lb1": (
        "/var/lib/containerd/io.containerd.content.v1.content/blob",
        "/etc/containerd/config.toml",
        "/etc/containerd/certs.d/docker.io/hosts.toml",
    ),
}
"""The files of the user's own containerd, from before the installation."""
SCRIPT = "/usr/local/bin/inspect-node"


def application(name: str, node: str) -> str:
    pod = {
        "nodeSelector": {"kubernetes.io/hostname": node},
        "tolerations": [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}],
        "terminationGracePeriodSeconds": 0,
        "containers": [
            {
                "name": name,
                "image": lab_release().image_reference("busybox"),
                "command": ["sh", "-c", "sleep 100000"],
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }
        ],
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    spec = {
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
    }
    return json.dumps({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": spec})


def in_pod(testbed: Testbed, name: str, command: str) -> str:
    """Run a command in an application's pod, once it has started."""
    retried = f"for try in $(seq 90); do kubectl exec {name}-0 -- sh -c '{command}' && exit; sleep 2; done; exit 1"
    return testbed.ssh("cp1", retried, timeout=240)


def require_originals(testbed: Testbed, host: str) -> None:
    assert testbed.ssh(host, f"cat {' '.join(ORIGINALS[host])}").splitlines() == [f"# {x}" for x in ORIGINALS[host]]


@pytest.fixture(scope="module")
def life(testbeds: TestbedFactory) -> Life:
    spec = standard(name=f"{PREFIX}data", subnet=SUBNET, workers=1, load_balancers=1, options=RELEASE_HOSTS)
    life = bare_hosts(testbeds, spec)
    for host, paths in ORIGINALS.items():
        life.testbed.ssh(host, "; ".join(f"mkdir -p $(dirname {path}); echo '# {path}' >{path}" for path in paths))
    testbed = replace(life.testbed, settings={**life.testbed.settings, "addons": {"local-path": {}}})
    testbed.write({})
    bare = installed_state(testbed)
    testbed.run("up").expect(0, "is ready")
    for name, node in (("db", "w1"), ("files", "cp3")):
        testbed.ssh("cp1", "kubectl create --filename=-", stdin=application(name, node))
    for name in ("db", "files"):
        in_pod(testbed, name, f"echo {name} >/data/marker")
    return Life(testbed, life.identity, bare)


@pytest.fixture
def testbed(life: Life) -> Testbed:
    return life.testbed


def test_only_root_enters_the_volumes(testbed: Testbed) -> None:
    enters = f"if setpriv --reuid=1234 --regid=1234 --clear-groups ls {VOLUMES} >/dev/null; then echo open; fi"
    assert set(testbed.on_all(enters, testbed.nodes).values()) == {""}
    testbed.ssh("w1", f"chmod 755 {VOLUMES}; touch {VOLUMES}/notes")
    assert "volumes-open" in testbed.run("status").expect().text
    testbed.require_converged()
    assert testbed.ssh("w1", f"rm {VOLUMES}/notes; {enters}") == "open"
    assert "volumes-open" not in testbed.run("up").expect(0, "1 change").text
    assert testbed.ssh("w1", enters) == ""


def test_a_live_claim_stops_a_removal_also_if_its_host_has_lost_its_member(testbed: Testbed) -> None:
    testbed.run("node", "remove", "w1", *GO).expect(5, "default/data-db-0: its volume is only on w1")
    testbed.ssh("cp3", "systemctl stop etcd && mv /var/lib/etcd/member /root")
    testbed.run("node", "remove", "cp2", "cp3", *GO).expect(5, "default/data-files-0: its volume is only on cp3")
    testbed.ssh("cp3", "mv /root/member /var/lib/etcd && systemctl start etcd")


def test_pods_find_their_data_after_a_replacement_at_another_address(testbed: Testbed) -> None:
    new, old = SUBNET[250], testbed.spec.hosts["cp3"].address
    device = f"$(ip -oneline -4 address show to {old} | awk '{{ print $2 }}')"
    changes = (f"ip address {verb} {one}/24 dev $device" for verb, one in (("add", new), ("del", old), ("add", old)))
    testbed.ssh("cp3", f"device={device}; sysctl -qw net.ipv4.conf.all.promote_secondaries=1; {'; '.join(changes)}")
    testbed.settings["hosts"] = {"cp3": {"address": str(new), "ssh_address": str(old)}}
    testbed.write({})
    done = testbed.run("node", "replace", "cp3", "--force", *GO)
    done.expect(0, "(the volume of the claim default/data-files-0)", "on cp3: delete /var/lib/etcd/member")
    testbed.note(done.timing)
    assert in_pod(testbed, "files", "cat /data/marker") == "files"


def test_a_volume_moves_to_another_node_by_the_manual(testbed: Testbed) -> None:
    section = (directory("docs") / "how-to/nodes.md").read_text().partition("### Move a volume to another node")[2]
    _, _, recreate = re.findall(r"```sh\n(.*?)```", section.partition("\n### ")[0], re.DOTALL)
    testbed.ssh("cp1", "kubectl create --filename=-", stdin=application("moved", "w1"))
    in_pod(testbed, "moved", "echo moved >/data/marker")
    testbed.kubectl("delete statefulset moved --cascade=foreground")
    volume = testbed.kubectl("get pvc data-moved-0 --output=jsonpath={.spec.volumeName}")
    archive = testbed.ssh("w1", f"tar --create --absolute-names {VOLUMES}/{volume}_* | base64")
    testbed.ssh("cp2", "base64 --decode | tar --extract --absolute-names", stdin=archive)
    testbed.ssh("cp1", f"set -e; volume={volume}\n{recreate.replace('w2', 'cp2')}")
    testbed.ssh("cp1", "kubectl create --filename=-", stdin=application("moved", "cp2"))
    assert in_pod(testbed, "moved", "cat /data/marker") == "moved"
    assert testbed.ssh("w1", f"cat {VOLUMES}/{volume}_*/marker") == "moved"


def test_a_removed_host_keeps_a_retained_volume_and_the_users_files(testbed: Testbed) -> None:
    volume = testbed.kubectl("get pvc data-db-0 --output=jsonpath={.spec.volumeName}")
    testbed.kubectl(f"""patch pv {volume} --patch='{{"spec": {{"persistentVolumeReclaimPolicy": "Retain"}}}}'""")
    testbed.kubectl("delete statefulset/db pvc/data-db-0")
    testbed.ssh("w1", f"echo 'ls /opt/kbootstrap/' >{SCRIPT}")
    done = testbed.run("node", "remove", "w1", *GO).expect(0, f"move {VOLUMES}/{volume}_default_data-db-0")
    testbed.note(done.timing)
    assert "not kbootstrap's" not in done.text
    assert testbed.ssh("w1", f"cat {VOLUMES}/removed-*/{volume}_*/marker {SCRIPT}") == "db\nls /opt/kbootstrap/"
    require_originals(testbed, "w1")


def test_the_removed_host_joins_again(testbed: Testbed) -> None:
    testbed.write({})
    testbed.run("up", "--revert").expect(0, "is ready")
    testbed.require_converged()


def test_a_second_ctrl_c_ends_a_restore_and_a_reset_keeps_the_only_data(life: Life) -> None:
    testbed = life.testbed
    testbed.run("backup", "run", "--limit", "cp1").expect()
    with testbed.start("restore", "--identity", str(life.identity), *GO, "--json") as process:
        assert process.stdout
        try:
            assert any('"PhaseFinished", "phase": "aside"' in line for line in process.stdout)
            process.send_signal(signal.SIGINT)
            time.sleep(0.05)  # the kernel merges signals that are pending
            process.send_signal(signal.SIGINT)
            began = time.monotonic()
            assert process.wait(10 * SLOWDOWN) == Interrupted.exit_code
            testbed.note(f"the second Ctrl-C took {time.monotonic() - began:.1f} s")
        finally:
            process.kill()
        assert json.loads(process.stdout.readlines()[-1])["error"]["commands"] == [["resume"], ["restore", "--undo"]]
    time.sleep(5)  # the scripts on the hosts run to their end
    done = testbed.run("reset", "--keep-data", "--yes").expect(0, "(etcd's data from before a restore) to")
    testbed.note(done.text)
    kept = testbed.on_all(f"ls {KEPT}/*/before-*/member/snap/db /var/log/kubernetes/audit/audit.log", ["cp1", "cp2"])
    assert [len(paths.split()) for paths in kept.values()] == [2, 2]
    assert installed_state(testbed) == life.bare
    for host in ORIGINALS:
        require_originals(testbed, host)


def test_the_kept_backup_brings_the_cluster_back_with_its_volumes(life: Life) -> None:
    testbed = life.testbed
    archive = testbed.ssh("cp1", f"cd {KEPT}/*/backups && tar --create *.tar.age *.json | base64")
    with tarfile.open(fileobj=io.BytesIO(base64.b64decode(archive))) as files:
        files.extractall(testbed.directory / "rescue", filter="data")
    testbed.run("restore", "--from", "rescue", "--identity", str(life.identity), *GO).expect(0, "restored in")
    assert in_pod(testbed, "files", "cat /data/marker") == "files"


def test_a_shared_volume_stays_on_the_host_that_exports_it(testbed: Testbed) -> None:
    volume = f"{VOLUMES}/pvc-0a_shop_uploads"
    testbed.ssh("w1", f"mkdir {volume} && echo shared >{volume}/marker")
    testbed.write({"addons": {"local-path": {"shared": True}}})
    testbed.run("node", "remove", "w1", *GO).expect(0, "(the volumes on a shared file system)")
    assert testbed.ssh("w1", f"cat {volume}/marker") == "shared"


def test_a_reset_deletes_the_volumes_that_it_names(life: Life) -> None:
    testbed = life.testbed
    testbed.change({"addons": {"local-path": {"shared": False}}})
    volume = testbed.ssh("cp3", f"ls -d {VOLUMES}/pvc-*")
    loss = f"on cp3: delete {volume} (the volume of the claim default/data-files-0)"
    assert loss in json.loads(testbed.run("reset", "--dry-run", "--json").expect(CHANGES).out)["losses"]
    done = testbed.run("reset", "--yes").expect(0, loss)
    testbed.note(done.text)
    assert "not kbootstrap's" not in done.text
    assert testbed.ssh("cp3", f"ls -d {VOLUMES} 2>/dev/null || :") == ""
    assert installed_state(testbed) == life.bare


def test_a_host_of_an_earlier_release_is_reset_as_thoroughly(life: Life) -> None:
    spec = life.testbed.spec
    settings = {"cluster": {"endpoint": {"mode": "local", "vip": None}}, "artifacts": current_artifacts()}
    testbed = replace(
        life.testbed, spec=spec.model_copy(update={"hosts": {"cp2": spec.hosts["cp2"]}}), settings=settings
    )
    testbed.write({})
    with_release(testbed, "e959c26c").run("up").expect(0, "is ready")
    assert "not kbootstrap's" not in testbed.run("reset", "--yes").expect().text
    assert installed_state(testbed) == {"cp2": life.bare["cp2"]}
