"""Logins through a real OIDC provider, Pod Security, the audit policy and the files that flags name.

The tests continue from each other, because each change of the settings restarts all apiservers.
"""

import json
import os
import re
import secrets
import subprocess
from collections.abc import Iterator

import pytest

from kbootstrap.errors import CheckFailed, CommandFailed
from tests.support.contracts.cached import program
from tests.support.e2e.identity_provider import CLIENT, Provider, kubelogin_directory
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.waiting import wait_until

NAMESPACE = f"oidc-{secrets.token_hex(3)}"
USERS = {"ann": ["shop"], "bob": ["platform"], "eve": ["shop", "system:masters"], "flannel": ["shop"]}
FILES = "/etc/kubernetes/files"
AUDIT_POLICY = """\
apiVersion: audit.k8s.io/v1
kind: Policy
rules: [{level: Request, userGroups: ["corp:shop"]}]
"""
SCHEDULER = """\
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection: {kubeconfig: /etc/kubernetes/scheduler.conf}
"""
STARTS = "systemctl show --property=ActiveState,InvocationID --value kube-apiserver"


def rate_limit(qps: int) -> dict[str, object]:
    limits = [{"type": "Server", "qps": qps, "burst": 1000}]
    configuration = {"apiVersion": "eventratelimit.admission.k8s.io/v1alpha1", "kind": "Configuration"}
    return {"EventRateLimit": {**configuration, "limits": limits}}


@pytest.fixture(scope="module")
def provider(plain: Testbed, tmp_path_factory: pytest.TempPathFactory) -> Provider:
    """A provider on the lab's network, which is not running."""
    found = Provider(tmp_path_factory.mktemp("provider"), str(plain.spec.control_machine), 9556)
    with found.running():
        found.populate(["corp", "bare"], USERS)
    return found


@pytest.fixture(scope="module")
def testbed(plain: Testbed, provider: Provider) -> Iterator[Testbed]:
    """The cluster, with an inventory that has all the settings and is not applied yet."""
    for name, text in {"audit.yaml": AUDIT_POLICY, "scheduler.yaml": SCHEDULER, "tokens": "first,robot,1\n"}.items():
        (plain.directory / name).touch(0o600)
        (plain.directory / name).write_text(text)
    common: dict[str, object] = {"client_id": CLIENT, "ca_file": str(provider.ca_file)}
    # g_continue tells Glewlwyd that the user has logged in, as its login page would.
    common |= {"kubelogin_args": {"skip-open-browser": "true", "oidc-auth-request-extra-params": "g_continue=1"}}
    issuers = {
        "corp": {"url": provider.url("corp"), "required_claims": {"azp": CLIENT}, **common},
        "bare": {"url": provider.url("bare"), "username_claim": "name", "username_prefix": "", "groups_prefix": ""}
        | common,
    }
    plain.write(
        {
            "authentication": {"issuers": issuers, "admins": ["corp:platform"]},
            "tenants": {"shop": {"namespaces": [NAMESPACE], "access": {"edit": ["corp:shop"]}}},
            "addons": {"local-path": {}},
            "kube_apiserver": {
                "pod_security": "restricted",
                "audit_policy": "audit.yaml",
                "admission_plugins": rate_limit(500),
                "secret_files": {"tokens.csv": "tokens"},
                "extra_args": {"token-auth-file": f"{FILES}/kube-apiserver/tokens.csv"},
            },
            "kube_scheduler": {
                "files": {"config.yaml": "scheduler.yaml"},
                "extra_args": {"config": f"{FILES}/kube-scheduler/config.yaml"},
            },
        }
    )
    yield plain
    plain.write({})
    plain.kubectl(f"delete namespace {NAMESPACE} --ignore-not-found --wait=false")


def kubectl_as(testbed: Testbed, provider: Provider, user: str, kubeconfig: str, arguments: str) -> str:
    """Run kubectl on a user's machine, log in if kubelogin asks for it, and return all output."""
    home = testbed.directory / user
    if not home.exists():
        home.mkdir()
        (home / "kubectl").symlink_to(program("kubectl"))
    environment = {"HOME": str(home), "PATH": os.pathsep.join((str(home), str(kubelogin_directory())))}
    command = [home / "kubectl", f"--kubeconfig={testbed.directory / kubeconfig}", *arguments.split()]
    lines = []
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        for line in process.stdout or ():  # kubelogin gives up after 3 min
            if page := re.search(r"http://localhost:\d+", line):
                provider.log_in(user, page[0])
            lines.append(line)
    return "".join(lines)


def token_user(testbed: Testbed, token: str) -> str:
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
    output = testbed.ssh("cp1", "kubectl create --filename=- --output=json", stdin=json.dumps(review))
    return str(json.loads(output)["status"].get("user", {}).get("username", ""))


def test_an_issuer_that_is_down_stops_neither_up_nor_the_apiservers(testbed: Testbed) -> None:
    assert "first,robot" not in testbed.run("plan", "--output", "saved").expect(CHANGES, "tokens.csv").text
    testbed.run("up", "--plan", "saved").expect(0, "issuer corp: logins may fail")
    problems = json.loads(testbed.run("status", "--json").expect(CheckFailed.exit_code).out)["problems"]
    assert sorted(problem["where"] for problem in problems) == ["issuer bare", "issuer corp"]
    assert "cp1, cp2, cp3 cannot use" in problems[0]["what"]
    testbed.require_converged()


def test_a_member_and_an_administrator_log_in_once_the_issuer_is_back(testbed: Testbed, provider: Provider) -> None:
    testbed.run("kubeconfig", "--issuer", "corp", "--tenant", "shop", "--output", "shop").expect()
    testbed.run("kubeconfig", "--issuer", "corp", "--output", "corp").expect()
    with provider.running():
        failures = "journalctl --unit=kube-apiserver --since=-11s | grep -c 'initializing plugin' || true"
        wait_until(
            lambda: {*testbed.on_all(failures, testbed.control_planes).values()} == {"0"}, seconds=60, what="discovery"
        )
        testbed.run("status").expect()
        assert "corp:ann@example.com" in kubectl_as(testbed, provider, "ann", "shop", "auth whoami")
        assert "created" in kubectl_as(testbed, provider, "ann", "shop", "create configmap a --from-literal=a=audited")
        assert "Forbidden" in kubectl_as(testbed, provider, "ann", "shop", "get secrets --namespace=kube-system")
        assert "node/w1" in kubectl_as(testbed, provider, "bob", "corp", "get nodes --output=name")
        assert kubectl_as(testbed, provider, "bob", "corp", "auth can-i * *").strip() == "yes"
    assert testbed.kubectl(f"get configmap a --namespace={NAMESPACE} --output=name") == "configmap/a"
    logged = testbed.on_all("grep -h audited /var/log/kubernetes/audit/audit.log || true", testbed.control_planes)
    assert any("corp:ann@example.com" in lines for lines in logged.values())


def test_an_issuer_without_prefixes_cannot_claim_reserved_names(testbed: Testbed, provider: Provider) -> None:
    testbed.run("kubeconfig", "--issuer", "bare", "--output", "bare").expect()
    with provider.running():
        assert re.search(r"Username +ann\n", kubectl_as(testbed, provider, "ann", "bare", "auth whoami"))
        for user in ("eve", "flannel"):
            assert "Unauthorized" in kubectl_as(testbed, provider, user, "bare", "auth whoami")
        assert "corp:system:masters" in kubectl_as(testbed, provider, "eve", "corp", "auth whoami")


def test_verify_passes_under_restricted(testbed: Testbed, provider: Provider) -> None:
    for namespace in ("default", NAMESPACE):
        attempt = f"kubectl run a --image=a --dry-run=server --namespace={namespace} 2>&1"
        assert 'violates PodSecurity "restricted' in testbed.ssh("cp1", attempt, check=False)
    with provider.running():
        testbed.run("verify").expect()


def test_a_setting_that_only_the_apiserver_rejects_stops_one_of_them(testbed: Testbed) -> None:
    testbed.change({"kube_apiserver": {"admission_plugins": rate_limit(-1)}})
    before = testbed.on_all(STARTS, testbed.control_planes)
    for _ in range(2):
        testbed.run("up").expect(CommandFailed.exit_code, "qps")
    after = testbed.on_all(STARTS, testbed.control_planes)
    assert len([host for host in before if before[host] != after[host]]) == 1
    testbed.change({"kube_apiserver": {"admission_plugins": rate_limit(500)}})
    testbed.run("up").expect()


def test_a_changed_secret_file_restarts_only_its_daemon(testbed: Testbed) -> None:
    assert token_user(testbed, "first") == "robot"
    (testbed.directory / "tokens").write_text("second,robot,1\n")
    changes = [f"update {FILES}/kube-apiserver/tokens.csv", "restart kube-apiserver.service"]
    assert testbed.plan() == dict.fromkeys(testbed.control_planes, changes)
    assert "second,robot" not in testbed.run("plan").text + testbed.run("up").expect().text
    assert (token_user(testbed, "first"), token_user(testbed, "second")) == ("", "robot")


def test_removed_settings_leave_nothing_behind(testbed: Testbed) -> None:
    testbed.write({})
    testbed.run("up", "--allow-data-loss").expect()
    left = testbed.on_all(
        f"find {FILES} /etc/kubernetes/apiserver -type f -printf '%f\\n' | sort", testbed.control_planes
    )
    assert {*left.values()} == {"audit-policy.yaml\nauthentication.yaml"}
    assert testbed.kubectl("get clusterrolebinding kbootstrap:admin-groups --ignore-not-found") == ""
    testbed.require_converged()
