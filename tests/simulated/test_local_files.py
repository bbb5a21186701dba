"""Broken local files stop no repair, and what was made from them stays in the cluster."""

from kbootstrap.components.control_plane.kube_apiserver import AUDIT_POLICY
from tests.support.simulated.clusters import KEY_FILE, running

POLICY = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}\n"
FILES = {"app.yml": "{apiVersion: v1, kind: Secret, metadata: {name: app, namespace: shop}}\n", "audit.yml": POLICY}


def test_repairs_go_on_and_up_still_fails():
    sim = running(("cp1", "w1"))
    sim.files |= FILES
    sim.inventory += "manifests: {app: app.yml}\nkube_apiserver: {audit_policy: audit.yml}\n"
    sim.ok("up")
    sim.files["app.yml"] = "kind: ["
    del sim.files["audit.yml"]

    sim["w1"].sh("systemctl stop kubelet")
    assert sim.run("status --json").json["problems"][0]["commands"] == [["up"]]
    assert [sim.run(command).code for command in ("validate", "plan")] == [3, 3]
    error = sim.run("up --json").json["error"]
    assert (error["exit_code"], error["code"], len(error["problems"])) == (7, "partly-applied", 2)
    before = sim.copy()
    assert (sim.run("up").code, sim.changes_since(before)) == (3, [])

    for command in (
        "rotate service-account -y",
        "backup run",
        f"restore -y --identity {KEY_FILE}",
        "node remove w1 -y",
    ):
        sim.ok(command)
    sim.ok("status")

    lost = sim.copy()  # no copy of the audit policy is left
    lost["cp1"].sh(f"rm {AUDIT_POLICY}")
    before = lost.copy()
    assert (lost.run(f"restore -y --identity {KEY_FILE}").code, lost.changes_since(before)) == (3, [])

    sim.files |= FILES
    sim.ok("plan")  # nothing was pruned
