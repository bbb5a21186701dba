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
from tests.e2e.bed import CHANGES, Bed
from tests.e2e.conftest import wait_until
from tests.e2e.identity_provider import CLIENT, Provider, kubelogin_directory
from tests.unit.contracts.cached import program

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
def provider(plain: Bed, tmp_path_factory: pytest.TempPathFactory) -> Provider:
    """A provider on the lab's network, which is not running."""
    found = Provider(tmp_path_factory.mktemp("provider"), str(plain.spec.control_machine), 9556)
    with found.running():
        found.populate(["corp", "bare"], USERS)
    return found


@pytest.fixture(scope="module")
def bed(plain: Bed, provider: Provider) -> Iterator[Bed]:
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
            "addons": {"local-path": {}, "network-policies": {}},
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


def kubectl_as(bed: Bed, provider: Provider, user: str, kubeconfig: str, arguments: str) -> str:
    """Run kubectl on a user's machine, log in if kubelogin asks for it, and return all output."""
    home = bed.directory / user
    if not home.exists():
        home.mkdir()
        (home / "kubectl").symlink_to(program("kubectl"))
    environment = {"HOME": str(home), "PATH": os.pathsep.join((str(home), str(kubelogin_directory())))}
    command = [home / "kubectl", f"--kubeconfig={bed.directory / kubeconfig}", *arguments.split()]
    lines = []
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        for line in process.stdout or ():  # kubelogin gives up after 3 min
            if page := re.search(r"http://localhost:\d+", line):
                provider.log_in(user, page[0])
            lines.append(line)
    return "".join(lines)


def token_user(bed: Bed, token: str) -> str:
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}}
    output = bed.ssh("cp1", "kubectl create --filename=- --output=json", stdin=json.dumps(review))
    return str(json.loads(output)["status"].get("user", {}).get("username", ""))


def test_an_issuer_that_is_down_stops_neither_up_nor_the_apiservers(bed: Bed) -> None:
    assert "first,robot" not in bed.run("plan", "--out", "saved").expect(CHANGES, "tokens.csv").text
    bed.run("up", "--plan", "saved").expect(0, "issuer corp: logins may fail")
    problems = json.loads(bed.run("status", "--json").expect(CheckFailed.exit_code).out)["problems"]
    assert sorted(problem["where"] for problem in problems) == ["issuer bare", "issuer corp"]
    assert "cp1, cp2, cp3 cannot use" in problems[0]["what"]
    bed.require_converged()


def test_a_member_and_an_administrator_log_in_once_the_issuer_is_back(bed: Bed, provider: Provider) -> None:
    bed.run("kubeconfig", "--issuer", "corp", "--tenant", "shop", "--output", "shop").expect()
    bed.run("kubeconfig", "--issuer", "corp", "--output", "corp").expect()
    with provider.running():
        failures = "journalctl --unit=kube-apiserver --since=-11s | grep -c 'initializing plugin' || true"
        wait_until(lambda: {*bed.on_all(failures, bed.control_planes).values()} == {"0"}, seconds=60, what="discovery")
        bed.run("status").expect()
        assert "corp:ann@example.com" in kubectl_as(bed, provider, "ann", "shop", "auth whoami")
        assert "created" in kubectl_as(bed, provider, "ann", "shop", "create configmap a --from-literal=a=audited")
        assert "Forbidden" in kubectl_as(bed, provider, "ann", "shop", "get secrets --namespace=kube-system")
        assert "node/w1" in kubectl_as(bed, provider, "bob", "corp", "get nodes --output=name")
        assert kubectl_as(bed, provider, "bob", "corp", "auth can-i * *").strip() == "yes"
    assert bed.kubectl(f"get configmap a --namespace={NAMESPACE} --output=name") == "configmap/a"
    logged = bed.on_all("grep -h audited /var/log/kubernetes/audit/audit.log || true", bed.control_planes)
    assert any("corp:ann@example.com" in lines for lines in logged.values())


def test_an_issuer_without_prefixes_cannot_claim_reserved_names(bed: Bed, provider: Provider) -> None:
    bed.run("kubeconfig", "--issuer", "bare", "--output", "bare").expect()
    with provider.running():
        assert re.search(r"Username +ann\n", kubectl_as(bed, provider, "ann", "bare", "auth whoami"))
        for user in ("eve", "flannel"):
            assert "Unauthorized" in kubectl_as(bed, provider, user, "bare", "auth whoami")
        assert "corp:system:masters" in kubectl_as(bed, provider, "eve", "corp", "auth whoami")


def test_verify_passes_under_restricted(bed: Bed, provider: Provider) -> None:
    for namespace in ("default", NAMESPACE):
        attempt = f"kubectl run a --image=a --dry-run=server --namespace={namespace} 2>&1"
        assert 'violates PodSecurity "restricted' in bed.ssh("cp1", attempt, check=False)
    with provider.running():
        bed.run("verify").expect()


def test_a_setting_that_only_the_apiserver_rejects_stops_one_of_them(bed: Bed) -> None:
    bed.change({"kube_apiserver": {"admission_plugins": rate_limit(-1)}})
    before = bed.on_all(STARTS, bed.control_planes)
    for _ in range(2):
        bed.run("up").expect(CommandFailed.exit_code, "qps")
    after = bed.on_all(STARTS, bed.control_planes)
    assert len([host for host in before if before[host] != after[host]]) == 1
    bed.change({"kube_apiserver": {"admission_plugins": rate_limit(500)}})
    bed.run("up").expect()


def test_a_changed_secret_file_restarts_only_its_daemon(bed: Bed) -> None:
    assert token_user(bed, "first") == "robot"
    (bed.directory / "tokens").write_text("second,robot,1\n")
    changes = [f"update {FILES}/kube-apiserver/tokens.csv", "restart kube-apiserver.service"]
    assert bed.plan() == dict.fromkeys(bed.control_planes, changes)
    assert "second,robot" not in bed.run("plan").text + bed.run("up").expect().text
    assert (token_user(bed, "first"), token_user(bed, "second")) == ("", "robot")


def test_removed_settings_leave_nothing_behind(bed: Bed) -> None:
    bed.write({})
    bed.run("up", "--allow-data-loss").expect()
    left = bed.on_all(f"find {FILES} /etc/kubernetes/apiserver -type f -printf '%f\\n' | sort", bed.control_planes)
    assert {*left.values()} == {"audit-policy.yaml\nauthentication.yaml"}
    assert bed.kubectl("get clusterrolebinding kbootstrap:admin-groups --ignore-not-found") == ""
    bed.require_converged()
