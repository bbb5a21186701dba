"""Helm charts: however the last run ended, the next one repairs or uninstalls the release."""

from pathlib import Path

import pytest

from tests.e2e.bed import UP_SECONDS, Bed
from tests.e2e.conftest import wait_until
from tests.e2e.versions import lab_release

PAUSE = lab_release().image_reference("pause")
"""An image that every node has."""
FILES = {
    "Chart.yaml": "apiVersion: v2\nname: shop\nversion: 1.2.3\n",
    "values.yaml": "data: {colour: red}\npassword: hunter2\nnodes: {}\n",
    "templates/all.yaml": f"""\
apiVersion: v1
kind: ConfigMap
metadata: {{name: shop}}
data: {{{{ toJson .Values.data }}}}
---
apiVersion: v1
kind: Secret
metadata: {{name: shop}}
stringData: {{password: {{{{ .Values.password }}}}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: shop}}
spec:
  selector: {{matchLabels: {{app: shop}}}}
  template:
    metadata: {{labels: {{app: shop}}}}
    spec: {{nodeSelector: {{{{ toJson .Values.nodes }}}}, containers: [{{name: shop, image: "{PAUSE}"}}]}}
""",
}
ALL = "get configmaps,secrets,deployments --all-namespaces --output=name"


@pytest.fixture
def chart(shared: Bed) -> Path:
    directory = shared.directory / "chart"
    (directory / "templates").mkdir(parents=True)
    for name, text in FILES.items():
        (directory / name).write_text(text)
    return directory


def test_a_killed_and_a_failed_release_are_repaired_and_uninstalled(shared: Bed, chart: Path) -> None:
    def want(**values: object) -> None:
        shared.write({"charts": {"shop": {"chart": chart.name, "values": values}}})

    def status() -> str:
        return shared.kubectl(
            "get secrets --selector=owner=helm,status!=superseded --no-headers --label-columns=status"
        )

    before = shared.kubectl(ALL)
    try:
        want(nodes={"none": "such"})
        with shared.start("up") as process:
            wait_until(lambda: "pending-install" in status(), seconds=UP_SECONDS, what="Helm waits for a pod")
            shared.ssh("cp1", "pkill -KILL -x helm")
            out, err = process.communicate(timeout=60)
        assert process.returncode == 1, out + err
        assert "pending-install" in status()

        shared.run("status").expect(7, "its last upgrade is pending-install", "`kbootstrap up` retries it")

        want(data={"colour": "blue"})
        assert "hunter2" not in shared.run("plan", "--diff").expect(2, "shop 1.2.3").text
        shared.run("up").expect()
        assert shared.kubectl("get configmap shop --output=jsonpath={.data.colour}") == "blue"
        shared.run("status").expect(0, "shop: deployed")
        shared.require_converged()

        want(data={"not a key": "x"})
        shared.run("up").expect(1, "UPGRADE FAILED")
        assert "failed" in status()
    finally:
        shared.write({})
        shared.run("up").expect()
    assert shared.kubectl(ALL) == before
    shared.require_converged()
