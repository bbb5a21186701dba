"""The apiserver's unit and its authorization webhook. tests/contracts/test_kubeconfigs.py runs both."""

from dataclasses import replace

import yaml

from kbootstrap.components.control_plane import authorization, kube_apiserver
from kbootstrap.components.service import ServiceFile
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.units import NO_UNIT
from kbootstrap.steps.file import File
from kbootstrap.steps.unit import Unit
from tests.support.golden.contexts import TOPOLOGIES, cluster, ctx

HOSTS = TOPOLOGIES["single"].hosts


def test_the_inventorys_authorizers_cannot_displace_the_check_for_revocations() -> None:
    flags = {"authorization-mode": "Webhook,RBAC", "authorization-webhook-config-file": "/a", "v": "2"}
    steps = kube_apiserver.kube_apiserver(ctx(cluster(HOSTS, {"kube_apiserver": {"extra_args": flags}}), "solo"))
    command = [step.command for step in steps if isinstance(step, ServiceFile)][-1]
    assert [word for word in command if word.startswith(("--authorization", "--v="))] == [
        f"--authorization-config={authorization.CONFIG}",
        "--v=2",
    ]
    [config] = (step.content for step in steps if isinstance(step, File) and step.path == authorization.CONFIG)
    assert [one["name"] for one in yaml.safe_load(config)["authorizers"]] == ["kubeconfigs", "webhook", "rbac"]


def test_a_host_serves_only_if_its_apiserver_runs() -> None:
    units = [step for step in kube_apiserver.kube_apiserver(ctx(cluster(HOSTS, {}), "solo")) if isinstance(step, Unit)]
    facts = Facts({unit.needs()[0]: replace(NO_UNIT, active="active") for unit in units})
    assert {unit.name: unit.serves(facts) for unit in units} == {authorization.UNIT: False, kube_apiserver.UNIT: True}
