"""A restore of the whole cluster from a snapshot of an etcd that rejected writes, and from the changes after it."""

import json

from tests.support.e2e.waiting import wait_until

NOSPACE = """\
eval "$(grep ETCDCTL_ "$(command -v etcdctl)" | grep -v exec)"
curl --silent --fail --cacert $ETCDCTL_CACERT --cert $ETCDCTL_CERT --key $ETCDCTL_KEY \\
  https://127.0.0.1:2379/v3/maintenance/alarm --data '{"action": "ACTIVATE", "memberID": "1", "alarm": "NOSPACE"}'"""
LONG_AGO = json.dumps({"status": {"lastScheduleTime": "2020-01-01T00:00:00Z"}})


def test_a_moment_after_nospace_is_restored_with_its_cronjobs_suspended(continuous):
    testbed = continuous.testbed
    testbed.ssh("cp1", NOSPACE)
    try:
        testbed.run("backup", "run").expect()
    finally:
        assert "NOSPACE" in testbed.ssh("cp1", "etcdctl alarm disarm")
    testbed.kubectl("create secret generic bad-day --from-literal=value=kept")
    testbed.kubectl("create cronjob billing --schedule=@yearly --image=none")
    due = testbed.kubectl(f"patch cronjob billing --subresource=status --patch='{LONG_AGO}' --output=json")
    revision = int(json.loads(due)["metadata"]["resourceVersion"])
    testbed.kubectl("delete secret/bad-day cronjob/billing")
    wait_until(lambda: continuous.has(revision), seconds=90, what="the changes are at the target")

    moment = ("--to", f"rev:{revision}")
    continuous.run("backup", "rehearse", *moment).expect(0, "proven", "equal to the cluster")
    continuous.run("restore", *moment, "--dry-run").expect(2, "CronJob default/billing was due", " replay ")
    restored = continuous.run("restore", *moment, "--suspend-cronjobs", "--yes").expect(0, "kube-system/coredns")
    assert " replay " not in restored.text
    assert "billing" not in testbed.kubectl("get jobs --output=name")
    assert testbed.kubectl("get cronjob billing --output=jsonpath={.spec.suspend}") == "true"
    version = testbed.kubectl("get secret bad-day --output=jsonpath={.metadata.resourceVersion}")
    continuous.run("restore", "--to", version, "--dry-run").expect(3, "replayed object")
    testbed.kubectl("delete secret/bad-day cronjob/billing")
    revision = continuous.revision()
    wait_until(lambda: continuous.has(revision), seconds=120, what="the restored cluster is backed up")
