"""Where the stores' servers listen, and who gets which token."""

import json
import re
from dataclasses import replace

import pytest

from kbootstrap.components.cluster.additions import stores
from kbootstrap.components.cluster.changes import describe_change, fingerprint_text
from kbootstrap.components.cluster.inventory_objects import LastApplied, LastAppliedRecords
from kbootstrap.components.monitoring.agents import monitoring_agents
from kbootstrap.facts.fact import Facts
from kbootstrap.model.objects.manifests import ObjectKey
from kbootstrap.pki.stores import StoreCredential
from kbootstrap.steps.file import File
from tests.support.golden import contexts
from tests.support.object_api import ObjectApi
from tests.support.rotations import BEFORE, DONE, SWITCH
from tests.support.settings.addons import ADDONS, objects

CTX = replace(contexts.ctx(ADDONS, "cp1"), keys=BEFORE)
OLD, NEW = (StoreCredential.of(pki.kubernetes.key) for pki in (BEFORE, DONE))
NAMES = ("monitoring", "logs", "tenant-views")
LISTEN = r"--(?:httpListenAddr|web\.listen-address|host|telemetry-host)=(.*)"


def pod_specs(items):
    return [item["spec"]["template"]["spec"] for item in items if "template" in item.get("spec", {})]


def addresses(container):
    return [match[1] for word in container["args"] if (match := re.fullmatch(LISTEN, word))]


@pytest.mark.parametrize("addon", NAMES[:2])
def test_each_server_listens_on_loopback_and_each_port_has_a_proxy(addon):
    for spec in pod_specs(objects(addon)):
        proxies = [one for one in spec["containers"] if one["name"].startswith("auth-")]
        servers = [one for one in spec["containers"] if one not in proxies]
        assert all({address.partition(":")[0] for address in addresses(one)} == {"127.0.0.1"} for one in servers)
        declared = [port["containerPort"] for one in servers for port in one.get("ports", ())]
        assert [addresses(one) for one in proxies] == [[f"$(POD_IP):{port}"] for port in declared]


def test_without_the_image_the_servers_take_the_proxies_place():
    [step] = stores(replace(CTX, has_store_auth=False))
    containers = [
        one for spec in pod_specs(step.entries["monitoring"] + step.entries["logs"]) for one in spec["containers"]
    ]
    assert [one["name"] for one in containers if "vmauth" in one["image"]] == []
    assert {addresses(one)[0] for one in containers if "ports" in one} == {
        ":8428",
        ":9093",
        ":8880",
        "",
        ":9428",
        ":9429",
    }


@pytest.mark.parametrize("addon", NAMES)
def test_tokens_are_only_in_secrets_and_in_no_plan(addon):
    before, after = (objects(addon, pki=pki) for pki in (BEFORE, SWITCH))
    shown = [json.dumps(item) for item in after if item["kind"] != "Secret"]
    shown += [describe_change(ObjectKey.of(new), old, new) for old, new in zip(before, after, strict=True)]
    secrets = (OLD.token, OLD.sender_token, NEW.token, NEW.sender_token, NEW.peer[1].decode().splitlines()[1])
    assert [secret for secret in secrets if secret in "\n".join(shown)] == []
    assert NEW.token in json.dumps(after)


@pytest.mark.parametrize("addon", NAMES)
def test_other_keys_restart_each_pod_but_leave_a_saved_plan_valid(addon):
    before, after = (objects(addon, pki=pki) for pki in (BEFORE, DONE))
    workloads = [(old, new) for old, new in zip(before, after, strict=True) if pod_specs([old])]
    assert workloads
    assert all(old["spec"]["template"] != new["spec"]["template"] for old, new in workloads)
    assert [*map(fingerprint_text, before)] == [*map(fingerprint_text, after)]


def test_neither_hosts_nor_log_agents_get_the_token_that_reads():
    files = [step for step in monitoring_agents(CTX) if isinstance(step, File)]
    assert [file.path for file in files if OLD.token.encode() in file.content] == []
    holders = [(str(file.path), file.mode, file.secret) for file in files if OLD.sender_token.encode() in file.content]
    assert holders == [("/etc/kbootstrap/reporter.env", 0o600, True)]
    items = objects("logs", pki=BEFORE)
    [agent] = pod_specs(item for item in items if item["kind"] == "DaemonSet")
    mounted = {volume["secret"]["secretName"] for volume in agent["volumes"] if "secret" in volume}
    content = json.dumps([item for item in items if item["metadata"]["name"] in mounted])
    assert (OLD.sender_token in content, OLD.token in content) == (True, False)


def test_a_rotation_replaces_the_records_of_these_add_ons_alone():
    [step] = stores(replace(CTX, keys=DONE))
    records = [LastApplied("logs", objects("logs", pki=BEFORE)), LastApplied("traefik", objects("traefik"))]
    change = ObjectApi().change(step, Facts({LastAppliedRecords(): {record.name: record for record in records}}))
    assert change.title == "apply logs, monitoring, tenant-views"
    assert [record.name in change.script for record in records] == [True, False]
    assert "delete" not in change.diff.replace("--deleteAuthKey", "")
