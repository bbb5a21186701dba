"""The host's own apiserver, controller-manager and scheduler."""

import pytest
import yaml
from testinfra.host import Host as Remote

from kbootstrap.components.control_plane import authorization
from kbootstrap.components.control_plane.kube_apiserver import UNIT
from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki import paths
from kbootstrap.shell import joined, sh
from kbootstrap.verify.layout import Flag
from kbootstrap.verify.support.parsers import flags
from kbootstrap.verify.support.queries import max_time, status_code

HEALTH = ("/livez", "/readyz", "/healthz")
FORBIDDEN = ("/", "/api", "/apis", "/version", "/metrics", "/openapi/v2", "/api/v1/secrets", "/logs", "/debug/pprof/")

REFUSED = ("401", "403")


def test_ready(host: Remote, subject: Host, cluster: Cluster) -> None:
    """The apiserver is ready at the host's own address."""
    url = f"https://{subject.address}:{cluster.apiserver_port}/readyz?verbose"
    result = host.run(sh(t"{CURL} --show-error {max_time(cluster)} --cacert {paths.CA_CERTIFICATE} '{url}'"))
    assert result.succeeded, "the apiserver does not respond; on the host: journalctl -u kube-apiserver"
    failing = [line for line in result.stdout.splitlines() if line.startswith("[-]")]
    assert failing == [], "the apiserver is not ready"
    assert result.stdout.rstrip().endswith("readyz check passed"), "the apiserver is not ready"


def test_anonymous(host: Remote, subject: Host, cluster: Cluster) -> None:
    """The apiserver allows anonymous requests only to its health endpoints and to `anonymous_paths`."""
    base = f"https://{subject.address}:{cluster.apiserver_port}"
    codes = _codes(host, cluster, {path: f"{base}{path}" for path in (*HEALTH, *FORBIDDEN)})
    blocked = {path: codes[path] for path in HEALTH if codes[path] in (*REFUSED, "000")}
    assert blocked == {}, "load balancers cannot check the apiserver's health"
    listed = cluster.settings.kube_apiserver.anonymous_paths
    open_paths = {path: codes[path] for path in FORBIDDEN if codes[path] not in REFUSED and path not in listed}
    assert open_paths == {}, "anonymous requests are allowed"


@pytest.mark.parametrize("daemon", ["kube-controller-manager", "kube-scheduler"])
def test_daemon(host: Remote, cluster: Cluster, daemon: str) -> None:
    """The daemon is healthy and rejects anonymous requests for metrics."""
    port = {"kube-controller-manager": 10257, "kube-scheduler": 10259}[daemon]
    base = f"https://127.0.0.1:{port}"
    codes = _codes(host, cluster, {"/healthz": f"{base}/healthz", "/metrics": f"{base}/metrics"})
    assert codes["/healthz"] == "200", f"on the host: journalctl -u {daemon}"
    assert codes["/metrics"] in REFUSED, "the status of an anonymous request for its metrics"


def test_flag(host: Remote, apiserver_flag: Flag) -> None:
    """The apiserver runs with the flag."""
    actual = _apiserver_flags(host)
    assert actual.get(apiserver_flag.name, "") == apiserver_flag.value, f"{apiserver_flag} has the wrong value"


def test_authorizers(host: Remote, cluster: Cluster) -> None:
    """The apiserver authorizes with Node and RBAC, or as the inventory says, after its check for revocations."""
    actual, wanted = _apiserver_flags(host), authorization.modes(cluster.settings.kube_apiserver.extra_args)
    if authorization.FLAG not in actual:  # until its first `up` with 0.6
        assert actual.get("authorization-mode", "").split(",") == wanted, "--authorization-mode has the wrong value"
        return
    config = yaml.safe_load(host.file(actual[authorization.FLAG]).content_string)
    assert [one["type"] for one in config["authorizers"]] == ["Webhook", *wanted], "the authorizers are wrong"
    assert host.run(authorization.ignores_revocations(UNIT).command).failed, (
        "it accepts revoked kubeconfigs: see `kbootstrap manual access`"
    )


def test_audit_log(host: Remote, cluster: Cluster) -> None:
    """The audit log is written."""
    if cluster.settings.kube_apiserver.audit_log_days == 0:
        pytest.skip("disabled in the inventory")
    file = host.file("/var/log/kubernetes/audit/audit.log")
    assert file.exists, "the audit log file does not exist"
    assert f"{file.user} {file.mode:04o}" == "root 0600", "wrong owner or mode"


def _apiserver_flags(host: Remote) -> dict[str, str]:
    cmdline = host.run(sh(t"cat /proc/$(systemctl show --value --property=MainPID kube-apiserver)/cmdline"))
    if cmdline.failed:
        pytest.skip("it is not running; another test reports it")
    return flags(cmdline.stdout)


def _codes(host: Remote, cluster: Cluster, urls: dict[str, str]) -> dict[str, str]:
    """The HTTP status of each URL, by key; 000 if there was no response."""
    probes = joined(sh(t"{status_code(cluster)} --insecure '{url}'; echo") for url in urls.values())
    return dict(zip(urls, host.run(probes).stdout.split(), strict=True))
