"""Helm charts: however the last run ended, the next one repairs or uninstalls the release."""

from pathlib import Path

import pytest

from tests.support.e2e.charts import FILES
from tests.support.e2e.testbed import UP_SECONDS, Testbed
from tests.support.e2e.waiting import wait_until

ALL = "get configmaps,secrets,deployments --all-namespaces --output=name"


@pytest.fixture
def chart(addons_journey: Testbed) -> Path:
    directory = addons_journey.directory / "store"
    (directory / "templates").mkdir(parents=True)
    for name, text in FILES.items():
        (directory / name).write_text(text)
    return directory


def test_a_killed_and_a_failed_release_are_repaired_and_uninstalled(addons_journey: Testbed, chart: Path) -> None:
    testbed = addons_journey

    def want(**values: object) -> None:
        testbed.write({"charts": {"store": {"chart": chart.name, "namespace": "kube-public", "values": values}}})

    def status() -> str:
        return testbed.kubectl(
            "-n kube-public get secrets --selector=owner=helm,status!=superseded --no-headers --label-columns=status"
        )

    before = testbed.kubectl(ALL)
    try:
        want(nodes={"none": "such"})
        with testbed.start("up") as process:
            wait_until(lambda: "pending-install" in status(), seconds=UP_SECONDS, what="Helm waits for a pod")
            testbed.ssh("cp1", "pkill -KILL -x helm")
            out, err = process.communicate(timeout=60)
        assert process.returncode == 1, out + err
        assert "pending-install" in status()

        testbed.run("status").expect(7, "its last upgrade is pending-install", "`kbootstrap up` retries it")

        want(data={"colour": "blue"})
        assert "hunter2" not in testbed.run("plan", "--diff").expect(2, "shop 1.2.3").text
        testbed.run("up").expect()
        assert testbed.kubectl("-n kube-public get configmap shop --output=jsonpath={.data.colour}") == "blue"
        testbed.run("status").expect(0, "store: deployed")
        testbed.require_converged()

        want(data={"not a key": "x"})
        testbed.run("up").expect(1, "UPGRADE FAILED")
        assert "failed" in status()
    finally:
        testbed.write({})
        testbed.run("up").expect()
    assert testbed.kubectl(ALL) == before
    testbed.require_converged()
