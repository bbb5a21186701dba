"""Outages are reported while they last, through the user's own routes and receivers."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.support.e2e import pager, stores
from tests.support.e2e.damage import problems
from tests.support.e2e.drilling import drilled
from tests.support.e2e.journey import IDENTITY, as_written
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.pager import alerts, configured, wait_for
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

LIMIT_SECONDS = 60
OUTAGES = 'ALERTS{alertgroup="outages"}'
REPORTING = (
    'sum_over_time(max(up{job="probe-apiserver"})[1m:5s]) >= 12'
    ' and on () min_over_time(up{job="probe-endpoint"}[1m]) == 1'
)
OWN_RULES = "groups: [{name: own, rules: [{alert: ShopSlow, expr: 'vector(1)', annotations: {summary: slow}}]}]"
BACKUP_TARGET = "/mnt/backup"


@pytest.fixture(scope="module")
def testbed(drills_journey: Testbed) -> Iterator[Testbed]:
    testbed = drills_journey
    pager.write_files(testbed)
    pager.start(testbed)
    testbed.on_all(f"mkdir -p {BACKUP_TARGET}", testbed.control_planes)
    backup = {"schedule": "weekly", "targets": {"disk": {"type": "local", "path": BACKUP_TARGET}}}
    testbed.change({"addons": {"monitoring": pager.MONITORING}, "backup": backup})
    testbed.run("up", timeout=1200).expect(0, "is ready")
    yield as_written(testbed)
    testbed.note(f"after the last outage: {[one['what'] for one in problems(testbed)]}")
    wait_until_healthy(testbed)


def wait_until_quiet(testbed: Testbed) -> None:
    wait_until_healthy(testbed, seconds=300)
    recent = f"last_over_time({OUTAGES}[30s])"
    wait_until(
        lambda: bool(pager.query(testbed, f"{REPORTING} unless on () {recent}")), seconds=240, what="it is quiet"
    )


@contextmanager
def stopped(testbed: Testbed, unit: str, hosts: list[str]) -> Iterator[None]:
    testbed.on_all(f"systemctl stop {unit}", hosts)
    try:
        yield
    finally:
        testbed.on_all(f"systemctl start --no-block {unit}", hosts)


def outages(testbed: Testbed, since: float) -> set[tuple[str, str]]:
    labels = (one["labels"] for _, one in alerts(testbed, since))
    return {(one["alertname"], one.get("instance", "")) for one in labels if one["alertgroup"] == "outages"}


def test_the_watchdog_is_fed(testbed: Testbed) -> None:
    since = time.time()
    wait_until(
        lambda: any(page.receiver == "watchdog" and page.at > since for page in pager.pages(testbed)),
        seconds=120,
        what="the watchdog gets a request",
    )


def test_secrets_stay_secret(testbed: Testbed) -> None:
    objects = testbed.kubectl("-n monitoring get statefulsets,pods,configmaps --output=yaml")
    assert (pager.TOKEN in objects, stores.token(testbed, "monitoring") in objects) == (False, False)
    chat = testbed.directory / "chat.url"
    before = chat.read_bytes()
    chat.write_text(pager.url(testbed, "other"))
    try:
        assert pager.TOKEN not in testbed.run("plan").expect(CHANGES, "alertmanager-secrets").text
    finally:
        chat.write_bytes(before)


@pytest.mark.variant("outage")
def test_etcd_loses_its_quorum(testbed: Testbed) -> None:
    wait_until_quiet(testbed)
    since = time.time()
    with stopped(testbed, "etcd", ["cp2", "cp3"]):
        wait_for(testbed, since, LIMIT_SECONDS, alertname="EtcdUnavailable")
    wait_until_quiet(testbed)
    assert outages(testbed, since) == {("EtcdUnavailable", "")}
    [(_, resolved), *_] = [
        one for one in alerts(testbed, since, "resolved") if one[1]["labels"]["alertgroup"] == "outages"
    ]
    assert resolved["generatorURL"].startswith("http://127.0.0.1:8428/vmui/#/?g0.expr=max")


@pytest.mark.variant("outage")
def test_no_apiserver_runs(testbed: Testbed) -> None:
    wait_until_quiet(testbed)
    since = time.time()
    with stopped(testbed, "kube-apiserver", testbed.control_planes):
        wait_for(testbed, since, LIMIT_SECONDS, alertname="ApiDown")
    assert outages(testbed, since) == {("ApiDown", "")}


@pytest.mark.variant("outage")
def test_no_host_holds_the_vip(testbed: Testbed) -> None:
    wait_until_quiet(testbed)
    since = time.time()
    with stopped(testbed, "kube-endpoint-keepalived", testbed.control_planes):
        wait_for(testbed, since, LIMIT_SECONDS, alertname="ApiEndpointDown")
        time.sleep(20)
    assert outages(testbed, since) == {("ApiEndpointDown", str(testbed.spec.vip))}


@pytest.mark.variant("outage")
@pytest.mark.parametrize("victim", ["the VIP's host", "a worker with a monitoring pod"])
def test_a_host_loses_power(testbed: Testbed, victim: str) -> None:
    wait_until_quiet(testbed)
    [host] = vip_holders(testbed) if "VIP" in victim else ["w2"]
    since = time.time()
    with testbed.without_power(host):
        wait_for(testbed, since, LIMIT_SECONDS, alertname="HostSilent", instance=host)
    assert outages(testbed, since) == {("HostSilent", host)}


@pytest.mark.variant("outage")
def test_a_backup_target_fails(testbed: Testbed) -> None:
    wait_until_quiet(testbed)
    wait_until(lambda: bool(pager.query(testbed, "kbootstrap_backup_scheduled")), seconds=400, what="it is scheduled")
    target = BACKUP_TARGET
    testbed.on_all(f"mv {target} {target}.gone && touch {target}", testbed.control_planes)
    since = time.time()
    try:
        assert testbed.run("backup", "run").code != 0
        wait_for(testbed, since, 180, alertname="BackupFailed")
    finally:
        testbed.on_all(f"rm {target} && mv {target}.gone {target}", testbed.control_planes)
        testbed.run("up").expect()


@pytest.mark.variant("outage")
@pytest.mark.parametrize(
    ("drill", "alert"),
    [
        (["control-plane-partition"], "HostSilent"),
        (["worker-power-off"], "HostSilent"),
        (["quorum-loss-restore", f"--identity={IDENTITY}"], "EtcdUnavailable"),
    ],
    ids=["partition", "power", "quorum"],
)
def test_a_drill_measures_its_alert(testbed: Testbed, drill: list[str], alert: str) -> None:
    wait_until_quiet(testbed)
    _, [result] = drilled(testbed, *drill)
    assert result["measured"], result["problems"]
    [seconds] = [one["seconds"] for one in result["measured"] if one["limit"]["what"] == f"the alert {alert}"]
    testbed.note(f"{drill[0]}: {seconds:.0f} s until {alert}")
    assert 15 < seconds <= LIMIT_SECONDS


@pytest.mark.variant("outage")
def test_own_rules_cannot_harm_the_built_in_ones(testbed: Testbed) -> None:
    def configure(**files: str) -> None:
        item = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "own-alerts"}, "data": files}
        testbed.ssh("cp1", "kubectl -n monitoring apply --filename=-", stdin=json.dumps(item))
        testbed.kubectl("-n monitoring delete pods -l app.kubernetes.io/name=own-alerts --wait=false")

    configure(**{"alerts.yaml": "groups: []", "shop.yml": OWN_RULES})
    wait_until(
        lambda: any(page.receiver == "chat" and "slow" in json.dumps(page.body) for page in pager.pages(testbed)),
        seconds=150,
        what="the chat gets the alert",
    )
    since = time.time()
    configure(**{"alerts.yaml": OWN_RULES.replace("expr", "exp")})
    try:
        wait_for(testbed, since, 240, alertname="OwnRulesInvalid")
        testbed.run("status").expect(7, "monitoring")
    finally:
        configure()


@pytest.mark.variant("outage")
def test_settings_that_alertmanager_refuses_leave_the_other_pod_working(testbed: Testbed) -> None:
    (testbed.directory / "typo.yml").write_text(pager.ALERTMANAGER.replace("group_wait", "group_wiat"))
    with configured(testbed, {"addons": {"monitoring": {"alertmanager": "typo.yml"}}, "timeouts": {"scale": 1}}):
        testbed.run("up").expect(1, "field group_wiat not found")
        test_the_watchdog_is_fed(testbed)
