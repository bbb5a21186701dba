"""Two tenants share a cluster: neither can access the other or exceed its limits; applications outlive their tenant."""

import json

from tests.support.e2e.charts import PAUSE
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

TENANTS = {
    "shop": {"namespaces": ["shop", "shop-test"], "quota": {"pods": 1}, "access": {"admin": ["leads"]}},
    "billing": {"namespaces": ["billing"], "access": {"edit": ["clerks"]}},
}
MEMBER = "/run/ada.kubeconfig"
END = "end-of-answer"
IMPORTANT = '{"apiVersion": "v1", "spec": {"priorityClassName": "system-node-critical"}}'
ANSWERS = {
    "config get-contexts --output=name": "/shop-test",
    "get pod web --output=jsonpath={.spec.containers[0].resources.requests.cpu}": "100m",
    f"run more --image={PAUSE}": "exceeded quota: kbootstrap",
    f"run root --image={PAUSE} --privileged --namespace=shop-test": "violates PodSecurity",
    f"run first --image={PAUSE} --namespace=shop-test --overrides='{IMPORTANT}'": "exceeded quota: kbootstrap-priority",
    "get pods --namespace=billing": "is forbidden",
    "label namespace shop kbootstrap.io/tenant-": "is forbidden",
    "delete quota kbootstrap": "is forbidden",
    "create rolebinding root --clusterrole=cluster-admin --user=ada": "is forbidden",
    "create rolebinding robot --clusterrole=edit --serviceaccount=shop:default": "created",
    "delete rolebinding kbootstrap-admin": "only administrators of the cluster change this",
    "delete networkpolicy --all": "only administrators of the cluster change this",
    "create --filename=-": "only administrators of the cluster make egress rules",
    "expose pod web --port=80 --external-ip=192.0.2.1": "only administrators of the cluster give",
    "expose pod web --port=80": "exposed",
}
"""Return kubectl's output for the most privileged member of a tenant."""
EVERYWHERE = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "everywhere"},
    "spec": {"podSelector": {}, "egress": [{}], "policyTypes": ["Egress"]},
}
OURS = "get namespaces,secrets,validatingadmissionpolicies --all-namespaces --output=name"


def test_two_teams_share_a_cluster(addons_journey: Testbed) -> None:
    testbed = addons_journey

    def ask(*questions: str) -> list[str]:
        commands = "".join(f"kubectl --kubeconfig={MEMBER} {question} 2>&1; echo {END}\n" for question in questions)
        return testbed.ssh("cp1", commands, stdin=json.dumps(EVERYWHERE)).split(END)[:-1]

    before = testbed.kubectl(OURS)
    try:
        testbed.write({"tenants": TENANTS})
        testbed.run("up").expect()
        member = testbed.run("kubeconfig", "--tenant=shop", "--group=leads", "--user=ada", "--output=-").expect()
        testbed.ssh("cp1", f"umask 077; cat >{MEMBER}", stdin=member.out)
        start = f"run web --image={PAUSE}"
        wait_until(lambda: "created" in ask(start)[0], seconds=30, what="controllers know the new namespace")
        found = dict(zip(ANSWERS, ask(*ANSWERS), strict=True))
        assert {question: output for question, output in found.items() if ANSWERS[question] not in output} == {}
    finally:
        testbed.write({})
        planned = testbed.plan()
        testbed.run("up").expect()
        [refused], pods = ask("get pods"), testbed.kubectl("get pods --all-namespaces --output=name")
        testbed.ssh("cp1", f"rm -f {MEMBER}; kubectl delete namespace shop shop-test billing --ignore-not-found")
    assert "leave Namespace shop with everything in it as it is" in planned["cp1"][-1]
    assert "is forbidden" in refused
    assert "pod/web" in pods.splitlines()
    kept = "validatingadmissionpolicy.admissionregistration.k8s.io/kbootstrap-hostnames-ingress"
    assert {*testbed.kubectl(OURS).split()} == {*before.split(), kept}
