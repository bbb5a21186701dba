"""Authentication, admission, the audit policy and the files that flags name: validation and the resulting files."""

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath

import pytest
import yaml

from kbootstrap.backups.inventory.references import list_references
from kbootstrap.components.cluster.additions import admin_objects
from kbootstrap.components.cluster.tenants import tenant_objects
from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.flag_files import FlagFiles, UserFile
from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.flag_files import SECTIONS, files_directory
from kbootstrap.model.yaml.document import read_document
from kbootstrap.pki.create import create_pki
from kbootstrap.planning.artifacts import read_daemon_files, read_inventory_files
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.steps.file import File
from kbootstrap.steps.step import MASKED, Step
from kbootstrap.steps.unit import Unit
from tests.support.golden.contexts import ctx
from tests.support.inventories import BASE, InventoryLoader
from tests.support.local_host import due, make

CORP = "corp: {url: 'https://login.example', client_id: k"
ISSUER = f"authentication: {{issuers: {{{CORP}}}}}}}\n"
POLICY = "apiVersion: audit.k8s.io/v1\nkind: Policy\n"
BAD_POLICIES = [
    ("", "not an audit policy"),
    ("rules: [", "not valid YAML"),
    (f"{POLICY}rules: []", "rules: List should have at least 1"),
    (f"{POLICY}rules: [{{level: metadata}}]", "rules.0.level"),
    (f"{POLICY}rules: [{{level: None, nonResourceURLs: [healthz]}}]", "nonResourceURLs.0"),
    (f"{POLICY}rules: [{{level: None, nonResourceURLs: [/a], namespaces: [a]}}]", "cannot have resources"),
    (f"{POLICY}rules: [{{level: None, resources: [{{group: apps/v1}}]}}]", "group"),
    (f"{POLICY}rules: [{{level: None, resources: [{{resourceNames: [a]}}]}}]", "needs resources"),
    (f"{POLICY}rules: [{{level: None, user: [a]}}]", "rules.0.user: unknown key"),
]


def steps_of(cluster: Cluster, component: str = "kube-apiserver") -> list[Step]:
    return COMPONENTS[component].steps(replace(ctx(cluster, "cp1"), files=read_daemon_files(cluster)))


def apiserver_files(cluster: Cluster) -> dict[str, str]:
    """The content of the apiserver's files, by name."""
    return {step.path.name: step.content.decode() for step in steps_of(cluster) if isinstance(step, File)}


def inputs_of(steps: list[Step]) -> tuple[PurePosixPath, ...]:
    return [step.inputs for step in steps if isinstance(step, Unit)][-1]


def issuer(keys: str) -> str:
    return f"authentication: {{issuers: {{corp: {{client_id: k, {keys}}}}}}}"


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (issuer("url: 'http://a'"), "not an https URL"),
        (issuer("url: 'https://a/%zz'"), "not an https URL"),
        (issuer("url: 'https://a?b'"), "not a valid URL"),
        (issuer("url: 'https://a/.well-known/openid-configuration'"), "write https://a"),
        (issuer("url: 'https://kubernetes.default.svc.cluster.local'"), "service accounts"),
        (issuer("url: 'https://a', groups_prefix: 'system:'"), "reserved"),
        (issuer("url: 'https://a', username_claim: ''"), "must not be empty"),
        (issuer("url: 'https://a', ca_file: absent"), "cannot be read"),
        (issuer("url: 'https://a', ca_file: inventory.yml"), "no readable certificate"),
        (f"authentication: {{issuers: {{{CORP}}}, b: {{url: 'https://login.example', client_id: b}}}}}}", "audiences"),
        ("authentication: {admins: ['system:authenticated']}", "reserved"),
        ("oidc: {url: a}", "authentication.issuers"),
        (f"{ISSUER}kube_apiserver: {{extra_args: {{authentication-config: /a}}}}", "overrides authentication.issuers"),
        ("kube_apiserver: {extra_args: {oidc-groups-prefix: a}}", "authentication.issuers.NAME.groups_prefix"),
        ("kube_apiserver: {pod_security: strict}", "restricted"),
        ("kube_apiserver: {pod_security: baseline, extra_args: {admission_control_config_file: /a}}", "overrides"),
        ("kube_apiserver: {pod_security: baseline, extra_args: {disable-admission-plugins: PodSecurity}}", "also"),
        ("kube_apiserver: {admission_plugins: {AlwaysPullImage: {}}}", "AlwaysPullImages"),
        ("kube_apiserver: {admission_plugins: {EventRateLimit: }}", "without limits, apiVersion, kind"),
        ("kube_apiserver: {admission_plugins: {PodSecurity: {defaults: {warn: all}}}}", "not a level"),
        ("kube_apiserver: {admission_plugins: {PodSecurity: {exemptions: [a]}}}", "exemptions has namespaces"),
        ("kube_apiserver: {admission_plugins: {PodSecurity: {exemptions: {namespaces: a}}}}", "not a list"),
        ("kube_apiserver: {admission_plugins: {PodSecurity: {exemptions: {namespaces: ['a*']}}}}", "DNS label"),
        ("kube_apiserver: {audit_policy: absent}", "cannot be read"),
        ("kubelet: {files: {a: absent}}", "cannot be read"),
        ("kubelet: {files: {../a: inventory.yml}}", "../a"),
        ("kubelet: {files: {a: inventory.yml}, secret_files: {a: inventory.yml}}", "in both"),
        ("kube_scheduler: {extra_args: {config: /etc/kubernetes/files/a}}", "files/kube-scheduler/a here"),
    ],
)
def test_invalid_settings_are_rejected(loader: InventoryLoader, text: str, expected: str) -> None:
    problem = loader.problem(f"{BASE}{text}\n")
    assert expected in f"{problem.message} {problem.hint}"


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        (f"authentication: {{issuers: {{{CORP}}}}}, admins: [ops]}}", "write corp:ops"),
        (ISSUER.replace(CORP, f"{CORP}, username_prefix: '-'"), "for no prefix, write ''"),
        (ISSUER.replace(CORP, f"{CORP}, required_claims: {{groups: ops}}"), "nobody could log in"),
        (
            f"authentication: {{issuers: {{{CORP}}}, b: {{url: 'https://b', client_id: b, groups_prefix: ''}}}}}}",
            "b can claim the names of corp",
        ),
    ],
)
def test_doubtful_settings_are_reported(loader: InventoryLoader, text: str, warning: str) -> None:
    assert warning in loader.warning(f"{BASE}{text}\n")


@pytest.mark.parametrize(("policy", "expected"), BAD_POLICIES)
def test_an_invalid_audit_policy_is_rejected(loader: InventoryLoader, policy: str, expected: str) -> None:
    (loader.directory / "policy").write_text(policy)
    assert expected in loader.problem(f"{BASE}kube_apiserver: {{audit_policy: policy}}\n").message


def test_a_copy_of_the_default_audit_policy_is_valid_and_needs_no_log_file(loader: InventoryLoader) -> None:
    policy = f"{apiserver_files(loader.load(BASE))['audit-policy.yaml']}# mine\n"
    (loader.directory / "policy").write_text(policy)
    files = apiserver_files(loader.load(f"{BASE}kube_apiserver: {{audit_policy: policy, audit_log_days: 0}}\n"))
    assert files["audit-policy.yaml"] == policy
    assert "--audit-policy-file" in files[kube_apiserver.UNIT]
    assert "--audit-log-path" not in files[kube_apiserver.UNIT]


def test_a_key_in_the_ca_file_does_not_reach_the_hosts(loader: InventoryLoader) -> None:
    ca = create_pki("demo", datetime.now(UTC), 10).kubernetes
    (loader.directory / "ca").write_bytes(ca.certificate + ca.key)
    files = apiserver_files(loader.load(BASE + issuer("url: 'https://a', ca_file: ca")))
    [jwt] = yaml.safe_load(files["authentication.yaml"])["jwt"]
    assert jwt["issuer"]["certificateAuthority"] == files["corp.crt"] == ca.certificate.decode()


def test_only_an_apiserver_with_an_issuer_uses_the_proxy(loader: InventoryLoader) -> None:
    proxied = f"{BASE}proxy: {{http: 'http://proxy.example:3128'}}\n"
    assert apiserver_files(loader.load(proxied)) == apiserver_files(loader.load(BASE))
    cluster = loader.load(proxied + ISSUER)
    files = apiserver_files(cluster)
    assert "https_proxy=http://proxy.example:3128\nno_proxy=localhost,127.0.0.0/8,198.18.0.0/24" in files["proxy.env"]
    assert f"EnvironmentFile={kube_apiserver.PROXY}" in files[kube_apiserver.UNIT]
    assert kube_apiserver.PROXY in inputs_of(steps_of(cluster))


def test_admins_and_login_settings_do_not_restart_the_apiservers(loader: InventoryLoader) -> None:
    plain = loader.load(BASE + ISSUER)
    cluster = loader.load(f"{BASE}authentication: {{issuers: {{{CORP}, scopes: [a]}}}}, admins: ['corp:ops']}}")
    assert apiserver_files(cluster) == apiserver_files(plain)
    assert admin_objects(plain) == ()
    assert [subject["name"] for subject in admin_objects(cluster)[0]["subjects"]] == ["corp:ops"]


def test_kube_system_stays_exempt_from_pod_security(loader: InventoryLoader) -> None:
    plugins = "{PodSecurity: {defaults: {warn: restricted}, exemptions: {namespaces: [storage]}}}"
    files = apiserver_files(
        loader.load(f"{BASE}kube_apiserver: {{pod_security: baseline, admission_plugins: {plugins}}}")
    )
    [plugin] = yaml.safe_load(files["admission.yaml"])["plugins"]
    assert plugin["configuration"]["defaults"] == {"enforce": "baseline", "warn": "restricted", "audit": "baseline"}
    assert plugin["configuration"]["exemptions"] == {"namespaces": ["kube-system", "storage"]}


@pytest.mark.parametrize(("level", "expected"), [("privileged", "baseline"), ("restricted", "restricted")])
def test_a_tenant_does_not_weaken_the_default_level(loader: InventoryLoader, level: str, expected: str) -> None:
    cluster = loader.load(f"{BASE}kube_apiserver: {{pod_security: {level}}}\ntenants: {{a: {{namespaces: [a]}}}}")
    [namespace] = (item for item in tenant_objects(cluster) if item["kind"] == "Namespace")
    assert namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] == expected


@pytest.mark.parametrize("section", SECTIONS)
def test_a_file_restarts_its_daemon_and_can_be_recovered(loader: InventoryLoader, section: str) -> None:
    (loader.directory / "mine").touch(0o600)
    path = files_directory(section) / "a.yaml"
    cluster = loader.load(f"{BASE}{section}: {{secret_files: {{a.yaml: mine}}, extra_args: {{a: {path}}}}}")
    steps = steps_of(cluster, section.replace("_", "-"))
    assert path in inputs_of(steps)
    assert UserFile(path, b"", 0o600, secret=True) in steps
    [reference] = list_references(read_document(loader.file), loader.environ)
    assert reference.copy.startswith(f"{path} on ")


def test_only_a_plan_needs_the_secret_files(loader: InventoryLoader) -> None:
    text = f"{BASE}kubelet: {{secret_files: {{a: absent}}}}"
    assert "cannot be read" in loader.warning(text)
    assert read_inventory_files(loader.load(text)) == {}
    with pytest.raises(InvalidInput):
        read_daemon_files(loader.load(text))[loader.directory / "absent"]


def _user_file(path: Path, content: bytes) -> UserFile:
    return UserFile(PurePosixPath(path), content, 0o600, path.parent.owner(), path.parent.group())


def test_a_plan_shows_neither_new_nor_former_credentials(tmp_path: Path) -> None:
    assert "+level: 1" in make(_user_file(tmp_path / "a", b"level: 1")).diff
    assert make(_user_file(tmp_path / "a", b'{"token": "a"}')).diff == MASKED
    assert make(_user_file(tmp_path / "a", b"level: 2")).diff == MASKED


def test_a_removed_file_is_deleted_with_its_copies(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> None:
    kept = _user_file(tmp_path / "kept", b"")
    for file in (kept, *(_user_file(tmp_path / "key", b"PRIVATE KEY-----" + end) for end in (b"1", b"2"))):
        make(file)
    assert len([*tmp_path.glob(".replaced/*")]) == 1
    baseline = tmp_path_factory.mktemp("state") / "baseline"
    baseline.write_text(f"{tmp_path}/key\tf 600\n{tmp_path}/kept\tf 600\n")
    step = FlagFiles(PurePosixPath(tmp_path), (kept,), PurePosixPath(baseline))
    assert not make(step).effects
    assert [path.name for path in tmp_path.rglob("*") if path.is_file()] == ["kept"]
    assert due(step) is None


def test_a_file_that_no_run_has_recorded_is_moved_aside(tmp_path: Path) -> None:
    directory, baseline = tmp_path / "files", tmp_path / "baseline"
    (directory / "my notes").mkdir(parents=True)
    for name in ("recorded", "by hand", "my notes/a"):
        (directory / name).write_text(name)
    baseline.write_text(f"{directory}/recorded\tf 600\n")
    step = FlagFiles(PurePosixPath(directory), (), PurePosixPath(baseline))
    assert [*map(str, make(step).effects)] == [
        f"move {directory}/by hand, {directory}/my notes (not in the inventory) to {directory}/.replaced"
    ]
    left = {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*") if path.is_file()}
    assert left == {".replaced/by hand": "by hand", ".replaced/my notes/a": "my notes/a"}
    assert due(step) is None


def test_a_new_mode_does_not_rewrite_a_file(tmp_path: Path) -> None:
    file = _user_file(tmp_path / "a.service", b"[Unit]")
    make(replace(file, mode=0o644))
    before = (tmp_path / "a.service").stat().st_mtime_ns
    make(file)
    assert due(file) is None
    assert (tmp_path / "a.service").stat().st_mtime_ns == before
