"""Kubeconfigs are revoked within seconds, and stay revoked after a restore or the return of a host."""

import json
import secrets
import time
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

import pytest

from kbootstrap.pki.kubeconfig import parse_credentials
from tests.support.e2e.journey import IDENTITY
from tests.support.e2e.journey import TENANT_NAMESPACE as NAMESPACE
from tests.support.e2e.rotating import request_status
from tests.support.e2e.testbed import SLOWDOWN, Testbed
from tests.support.e2e.waiting import wait_until

REVOKE_SECONDS = 10
"""From the start of the command until every apiserver refuses."""


@pytest.fixture(scope="module")
def testbed(keys_journey: Testbed) -> Testbed:
    return keys_journey


@dataclass(frozen=True, slots=True)
class User:
    """A kubeconfig on this machine, and its copy on cp1."""

    testbed: Testbed
    name: str
    file: Path

    @property
    def command(self) -> str:
        return f"kubectl --kubeconfig=/run/{self.file.name} --namespace={NAMESPACE}"

    def kubectl(self, arguments: str) -> str:
        return self.testbed.ssh("cp1", f"{self.command} --request-timeout=10s {arguments} 2>&1", check=False)

    def responses(self) -> set[str]:
        """How the apiservers respond to a request for the namespace's Secrets: `ok`, or the error."""
        request = f"get --raw /api/v1/namespaces/{NAMESPACE}/secrets"
        servers = (f"https://{self.testbed.spec.hosts[host].address}:6443" for host in self.testbed.control_planes)
        script = "".join(
            f"{self.command} --server={server} {request} 2>&1 >/dev/null && echo ok\n" for server in servers
        )
        lines = self.testbed.ssh("cp1", script, check=False).splitlines()
        return {"forbidden" if "(Forbidden)" in line else line for line in lines}

    def statuses(self) -> set[int | str]:
        """The same for a client that uses only the certificate and the key, like the official one for Python."""
        found, pair = parse_credentials(self.file.read_bytes()), self.file.with_suffix(".pem")
        pair.write_bytes(found.certificate + found.key)
        addresses = (str(self.testbed.spec.hosts[host].address) for host in self.testbed.control_planes)
        return {request_status(one, 6443, f"/api/v1/namespaces/{NAMESPACE}/secrets", pair, {}) for one in addresses}

    def states(self) -> list[str]:
        listed = json.loads(self.testbed.run("access", "list", "--json").out)["kubeconfigs"]
        return sorted(one["state"] for one in listed if one["user"] == self.name)


def issue(testbed: Testbed, *options: str, name: str = "") -> User:
    user = User(
        testbed, name or f"ada-{secrets.token_hex(3)}", testbed.directory / f"{secrets.token_hex(4)}.kubeconfig"
    )
    testbed.run("kubeconfig", f"--user={user.name}", f"--output={user.file}", *options).expect()
    testbed.ssh("cp1", f"umask 077; cat >/run/{user.file.name}", stdin=user.file.read_text())
    return user


@pytest.mark.parametrize("kind", ["admin", "tenant", "user", "group"])
@pytest.mark.variant("kind")
def test_revocation_takes_seconds_and_affects_nobody_else(testbed: Testbed, kind: str) -> None:
    name = f"{kind}-{secrets.token_hex(3)}"
    options = {"admin": ["--admin"], "tenant": ["--tenant=team"], "group": [f"--group={name}"]}.get(kind, [])
    if kind in ("user", "group"):
        testbed.kubectl(f"--namespace={NAMESPACE} create rolebinding {name} --clusterrole=edit --{kind}={name}")
    old = issue(testbed, *options, name=name)
    colleague = issue(testbed, "--tenant=team")
    assert (old.responses(), old.statuses()) == ({"ok"}, {HTTPStatus.OK})
    assert "created" in old.kubectl(f"create configmap {name}")
    began = time.monotonic()
    done = testbed.run("access", "revoke", name).expect(0, "Revoked")
    assert old.responses() == {"forbidden"}
    seconds = time.monotonic() - began
    testbed.note(f"`access revoke` took {done.seconds:.1f} s; all apiservers had refused after {seconds:.1f} s")
    assert seconds < REVOKE_SECONDS * SLOWDOWN
    assert old.statuses() == {HTTPStatus.FORBIDDEN}
    new = issue(testbed, *options, name=name)
    assert (old.responses(), new.responses(), colleague.responses()) == ({"forbidden"}, {"ok"}, {"ok"})
    assert new.states() == ["revoked", "valid"]


def test_clients_see_the_expected_user_and_permissions(testbed: Testbed) -> None:
    admin, member = (
        issue(testbed, "--admin"),
        issue(testbed, "--tenant=team", name=f"Zoë O'Neil {secrets.token_hex(3)}"),
    )
    assert "system:masters" not in admin.kubectl("auth whoami")
    assert admin.kubectl("auth can-i get secrets --as=somebody --as-group=team-editors") == "yes"
    whoami = json.loads(member.kubectl("auth whoami --output=json"))["status"]["userInfo"]
    group, unique, everybody = whoami["groups"]
    assert (whoami["username"], group, everybody) == (member.name, "team-editors", "system:authenticated")
    assert "Forbidden" in member.kubectl("get nodes")
    assert "cannot impersonate" in member.kubectl("get --raw /api/v1/nodes --as=somebody")
    audited = testbed.on_all(
        "grep -h selfsubjectreviews /var/log/kubernetes/audit/audit.log || :", testbed.control_planes
    )
    events = [json.loads(line) for text in audited.values() for line in text.splitlines()]
    [event] = [one for one in events if one["user"]["username"] == member.name]
    assert unique in event["user"]["groups"]
    testbed.run("access", "revoke", unique).expect(0, "Revoked")
    plain = issue(testbed, "--tenant=team", "--irrevocable", "--ttl=10m")
    testbed.run("access", "revoke", plain.name).expect(7, "irrevocable", "rotate ca")
    assert (member.statuses(), plain.statuses()) == ({HTTPStatus.FORBIDDEN}, {HTTPStatus.OK})


def test_an_apiserver_without_etcd_keeps_a_revocation_unconfirmed(testbed: Testbed) -> None:
    user = issue(testbed, "--tenant=team")
    testbed.ssh("cp3", "systemctl stop etcd")
    try:
        testbed.run("access", "revoke", user.name).expect(7, "not revoked yet: the apiserver of cp3")
        assert user.states() == ["revoking"]
        testbed.ssh("cp3", "systemctl stop kube-apiserver", timeout=120)  # as the hint says
        testbed.run("access", "revoke", user.name).expect(0, "Revoked")
    finally:
        testbed.run("up").expect(0, "is ready")
    assert (user.responses(), user.states()) == ({"forbidden"}, ["revoked"])


def test_a_kubeconfig_that_impersonates_works_and_can_be_revoked(testbed: Testbed) -> None:
    """Earlier releases issued only this kind. A name that is too long for a certificate still gets it."""
    user = issue(testbed, "--tenant=team", name=secrets.token_hex(33))
    assert (user.responses(), user.statuses()) == ({"ok"}, {HTTPStatus.FORBIDDEN})
    testbed.run("access", "revoke", user.name).expect(0, "Revoked")
    assert user.responses() == {"forbidden"}


@pytest.mark.variant("outage")
def test_while_the_api_is_down_only_break_glass_works_and_up_completes_a_revocation(testbed: Testbed) -> None:
    user = issue(testbed, "--admin")
    testbed.on_all("systemctl stop kube-apiserver", testbed.control_planes, timeout=120)
    try:
        deferred = issue(testbed, "--admin")
        emergency = issue(testbed, "--break-glass", "--ttl=10m")
        testbed.run("access", "revoke", user.name).expect(7, "not revoked yet")
        testbed.run("access", "list").expect(7, "unconfirmed", emergency.name)
    finally:
        testbed.run("up").expect(0, "still had permissions")
    assert (user.responses(), emergency.responses(), deferred.responses()) == ({"forbidden"}, {"ok"}, {"ok"})
    assert "system:masters" in emergency.kubectl("auth whoami")
    commands = [run["command"] for run in json.loads(testbed.run("history", "--json").out)["runs"]]
    assert any(command.startswith(f"kubeconfig --break-glass --user {emergency.name}") for command in commands)


@pytest.mark.variant("outage")
def test_neither_a_returning_host_nor_a_restore_revives_a_kubeconfig(testbed: Testbed) -> None:
    old, member = issue(testbed, "--admin"), issue(testbed, "--tenant=team")
    backups = json.loads(testbed.run("backup", "run", "--json").expect().out.splitlines()[0])
    with testbed.without_power("cp3"):
        wait_until(lambda: old.kubectl("auth can-i get secrets") == "yes", seconds=60, what="the API serves")
        testbed.run("access", "revoke", old.name).expect(0, "not recorded on cp3")
        testbed.run("access", "revoke", member.name).expect(0, "not recorded on cp3")
        new = issue(testbed, "--tenant=team")

    def all_serve() -> bool:
        with suppress(OSError):  # cp3 does not listen yet
            assert HTTPStatus.OK not in member.statuses()
            return new.statuses() == {HTTPStatus.OK}
        return False

    wait_until(all_serve, seconds=120, what="the apiserver of cp3 serves")
    assert (old.responses(), member.statuses()) == ({"forbidden"}, {HTTPStatus.FORBIDDEN})
    elsewhere = Testbed(
        testbed.spec, testbed.directory, environment={"XDG_STATE_HOME": str(testbed.directory / "elsewhere")}
    )
    restored = elsewhere.run("restore", next(iter(backups.values())), f"--identity={IDENTITY}", "--yes")
    restored.expect(0, "still had permissions", old.name, member.name)
    assert (old.responses(), member.responses(), new.responses()) == ({"forbidden"}, {"forbidden"}, {"ok"})
    testbed.note(testbed.run("access", "list").expect().out)


@pytest.mark.variant("outage")
def test_an_open_watch_lasts_until_the_apiservers_restart(testbed: Testbed) -> None:
    user = issue(testbed, "--tenant=team")
    log, watch = f"/run/{user.name}.log", f"/api/v1/namespaces/{NAMESPACE}/configmaps?watch=1"
    testbed.ssh("cp1", f"({user.command} get --raw '{watch}'; echo closed) >{log} 2>&1 </dev/null &")
    wait_until(lambda: "ADDED" in testbed.ssh("cp1", f"cat {log}"), seconds=20, what="the watch is open")
    testbed.run("access", "revoke", user.name).expect(0, "certs renew --all")
    testbed.kubectl(f"--namespace={NAMESPACE} create configmap {user.name}")
    wait_until(
        lambda: user.name in testbed.ssh("cp1", f"cat {log}"), seconds=20, what="the watch still receives events"
    )
    testbed.note(testbed.run("certs", "renew", "--all").expect().timing.splitlines()[0])
    assert testbed.ssh("cp1", f"cat {log}").endswith("closed")


def test_an_emergency_needs_no_unrelated_file(testbed: Testbed) -> None:
    user = issue(testbed, "--admin")
    testbed.change({"manifests": {"lost": "no-such-file.yaml"}})
    try:
        testbed.run("access", "revoke", user.name).expect(0, "Revoked")
        assert (user.responses(), issue(testbed, "--break-glass", "--ttl=10m").responses()) == ({"forbidden"}, {"ok"})
        testbed.run("certs", "renew").expect()
        testbed.run("status").expect(0, "no-such-file.yaml")
    finally:
        testbed.write({})
