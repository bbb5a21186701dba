"""A cluster gets a KMS plugin, changes it and leaves it. A plugin is a file at its socket, which contains its key."""

import json

import pytest

from kbootstrap.facts.installed.kms import KmsFailures
from tests.support.simulated.clusters import add_application, add_secret, bare, inventory, running, secrets
from tests.support.simulated.outcomes import CONTROL_PLANES, RESTORE
from tests.support.simulated.world.apiserver import Apiserver
from tests.support.simulated.world.facts import NOT_LISTENING

pytestmark = pytest.mark.long

HOSTS = tuple(CONTROL_PLANES)
CONFIG = "/etc/kubernetes/encryption.yaml"
ROTATE = "rotate encryption -y"


@pytest.fixture(autouse=True)
def _probe_of_scratch_environments(monkeypatch):
    command = property(lambda fact: f"[ -e {fact.sockets[0]} ] || echo {NOT_LISTENING} {fact.sockets[0]}")
    monkeypatch.setattr(KmsFailures, "command", command)


def kms(name, socket=None):
    return {"apiVersion": "v2", "name": name, "endpoint": f"unix:///run/{socket or name}.sock"}


def configure(sim, setting, hosts=HOSTS):
    sim.inventory = inventory(hosts).replace("hosts:", f"kube_apiserver: {json.dumps({'kms': setting})}\nhosts:")


def start(sim, socket, key=None, hosts=HOSTS):
    for host in hosts:
        sim[host].disk.put(f"/run/{socket}.sock", key or socket)


def stop(sim, socket, hosts=HOSTS):
    for host in hosts:
        sim[host].sh(f"rm /run/{socket}.sock")


def stored(sim):
    """The providers that have encrypted the Secrets in etcd."""
    values = (text for key, text in sim.api.etcd.database.data.items() if key.startswith("/registry/secrets/"))
    return {fields[4] if (fields := text.split(":"))[2] == "kms" else fields[2] for text in values}


def served(sim, command):
    """Run a command. After each phase, every apiserver writes a Secret that all others must read."""

    def exchange(_point):
        servers = [Apiserver(*one) for one in sim.world.processes("kube-apiserver")]
        assert len(servers) >= len(HOSTS) - 1
        for writer in servers:
            writer.patch("secrets", "shop", "recent", {})
            assert all(reader.list("secrets", "shop") for reader in servers)

    return sim.ok(command, after_phase=exchange)


def refusal(sim, command):
    before, outcome = sim.copy(), sim.run(f"{command} --json")
    assert (outcome.code, sim.changes_since(before)) == (5, []), outcome
    return [problem["message"] for problem in outcome.json["error"]["problems"]]


@pytest.fixture(scope="module")
def _with_vault():
    sim = running(HOSTS)
    start(sim, "vault")
    configure(sim, kms("vault"))
    assert "existing Secrets do not use the KMS" in served(sim, "up").text
    assert stored(sim) == {"secretbox", "vault"}
    served(sim, f"{ROTATE} --no-backup")
    return sim


@pytest.fixture
def sim(_with_vault):
    return _with_vault.copy()


def test_a_rotation_moves_all_secrets_to_the_plugin(sim):
    assert (stored(sim), secrets(sim)) == ({"vault"}, {"saved", "recent"})
    assert "KMS" not in sim.ok("plan").text
    assert "KMS key of the plugin vault" in sim.ok("backup run").text
    assert "unix:///run/vault.sock" in sim.ok("backup runbook").text


def test_a_plugin_must_work_on_every_host_before_any_is_changed():
    sim = running(HOSTS)
    start(sim, "vault", hosts=("cp1", "cp3"))
    configure(sim, kms("vault"))
    for command in ("up", ROTATE):
        [problem] = refusal(sim, command)
        assert "vault at /run/vault.sock cannot be used: nothing listens" in problem
    configure(sim, kms("vault") | {"endpoint": "unix:///tmp/vault.sock"})
    assert all("cannot use /tmp" in problem for problem in refusal(sim, "up"))


def test_a_new_cluster_and_a_new_host_need_the_plugin_first():
    sim = bare(HOSTS)
    configure(sim, kms("vault"), HOSTS[:1])
    assert refusal(sim, "up")
    start(sim, "vault", hosts=HOSTS[:2])
    assert "existing Secrets" not in sim.ok("up").text
    add_application(sim)
    configure(sim, kms("vault"))
    assert len(refusal(sim, "up")) == 1
    start(sim, "vault")
    sim.ok("up")
    assert stored(sim) == {"vault"}


def test_only_a_new_host_may_get_its_plugin_from_the_same_run():
    new, old = bare(HOSTS), running(HOSTS)
    for sim in (new, old):
        configure(sim, kms("vault"))
        sim.inventory = sim.inventory.replace("hosts:", "host: {services: [kms]}\nhosts:")
    outcome = new.run("plan")
    assert (outcome.code, "one of host.services must start it" in outcome.text) == (2, True), outcome
    assert refusal(old, "up")


@pytest.mark.parametrize(("setting", "provider"), [(kms("hsm"), "hsm"), ("none", "secretbox")])
def test_a_former_plugin_decrypts_until_a_rotation_drops_it(sim, setting, provider):
    start(sim, "hsm")
    configure(sim, setting)
    assert "keep the KMS plugin vault running" in served(sim, "up").text
    assert stored(sim) == {"vault", provider}
    assert "only earlier backups need it" in served(sim, f"{ROTATE} --no-backup").text
    stop(sim, "vault")
    assert (stored(sim), secrets(sim)) == ({provider}, {"saved", "recent"})
    sim.ok("plan")
    sim.ok(RESTORE)  # from before the cluster had a plugin
    assert secrets(sim) == {"saved"}


@pytest.mark.parametrize("point", ["token-issuer", "re-encrypt"])
def test_a_killed_return_to_a_local_key_converges(sim, point):
    configure(sim, "none")
    sim.run(f"{ROTATE} --no-backup", kill=point)
    served(sim, "resume -y")
    stop(sim, "vault")
    assert (stored(sim), secrets(sim)) == ({"secretbox"}, {"saved", "recent"})


def test_a_plugin_moves_to_another_socket_and_reads_earlier_backups_there(sim):
    sim.ok("backup run")
    start(sim, "moved", key="vault")
    configure(sim, kms("vault", "moved"))
    assert "must have the key that vault has used" in served(sim, "up").text
    stop(sim, "vault")
    sim.ok("plan")
    assert "Secrets read" in sim.ok("backup rehearse --identity backup.key").text


def test_a_plugin_that_was_added_by_hand_stays_unless_the_inventory_says_none():
    sim = bare(HOSTS)
    sim.ok("up")
    start(sim, "vault")
    rules = [{"resources": ["secrets", "configmaps"], "providers": [{"kms": kms("vault")}, {"identity": {}}]}]
    header = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
    for host in HOSTS:
        sim[host].disk.put(CONFIG, json.dumps(header | {"resources": rules}), mode=0o600)
        sim[host].sh("systemctl restart kube-apiserver")
    add_application(sim)
    assert "vault still encrypts Secrets" in sim.ok("up").text
    sim.ok(f"{ROTATE} --no-backup")
    add_secret(sim, "later")
    assert stored(sim) == {"vault"}
    configure(sim, "none")
    served(sim, f"{ROTATE} --no-backup")
    stop(sim, "vault")
    assert (stored(sim), secrets(sim)) == ({"secretbox"}, {"saved", "recent", "later"})


def test_status_names_a_dead_plugin(sim):
    stop(sim, "vault", ["cp2"])
    first, *others = sim.run("status --json").json["problems"]
    assert (first["where"], first["code"]) == ("cp2", "kms-plugin-unusable")
    assert not any("systemctl restart kube-apiserver" in json.dumps(one) for one in others)


def test_a_restore_is_refused_until_the_backups_plugin_runs(sim):
    sim.ok("backup run")
    configure(sim, "none")
    sim.ok(f"{ROTATE} --no-backup")
    stop(sim, "vault")
    assert len(refusal(sim, RESTORE)) == len(HOSTS)
    start(sim, "vault", key="another")
    before, outcome = sim.copy(), sim.run(RESTORE)
    assert (outcome.code != 0, "key of that time" in outcome.text, sim.changes_since(before)) == (True, True, [])
    start(sim, "vault")
    assert "keep the KMS plugin vault running" in sim.ok(RESTORE).text
    assert secrets(sim) == {"saved", "recent"}
