"""Applications at the virtual IPs, requested from the cluster's hosts as a client would."""

import base64
import hashlib
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster, is_real_server
from kbootstrap.model.local_files import read_file
from kbootstrap.model.sections.applications import HTTP_PORT, HTTPS_PORT, Application
from kbootstrap.shell import Script, joined, sh
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.isolation import skip_if_isolated
from kbootstrap.verify.support.queries import RESPONSE_SECONDS

REDIRECT = "308"
GATEWAY_ERRORS = ("502", "504")
"""The statuses that nginx returns if no worker accepts the connection or responds (ngx_http_proxy_module)."""
CURL_ERRORS = {
    "7": "nothing is listening",
    "28": "timed out",
    "35": "the TLS handshake failed",
    "90": "its key does not match the inventory's certificate",
}
"""Descriptions of curl's exit codes (see its manual)."""


@dataclass(frozen=True, slots=True)
class Request:
    """A shell command that probes an application, and the HTTP status that it must print, if a specific one."""

    command: Script
    wanted: str = ""


def test_answers(hosts: HostGroup, cluster: Cluster, application: str) -> None:
    """The application responds at every virtual IP; over HTTPS, with the TLS key given in the inventory."""
    requests = dict(_requests(cluster, cluster.settings.applications[application]))
    script = joined(
        sh(t"reply=$({request.command}); printf '%s\\t%s %s\\n' {label} \"$reply\" $?")
        for label, request in requests.items()
    )
    # LVS real servers have the virtual IP themselves, so they would only reach themselves.
    outside = [host.name for host in cluster.hosts if not is_real_server(cluster, host)]
    wrong = {
        f"{label} ({host})": problem
        for host, output in hosts.run(script, outside).items()
        for label, problem in _problems(output, requests)
    }
    skip_if_isolated(hosts, wrong)  # an application may be unready without its database
    assert wrong == {}, (
        "on a load balancer: journalctl -u kube-edge-nginx; in the cluster: does the NodePort's Service exist?"
    )


def _requests(cluster: Cluster, application: Application) -> Iterator[tuple[str, Request]]:
    seconds = cluster.settings.timeouts.scaled(RESPONSE_SECONDS)
    curl = partial(_curl, seconds)
    for vip in cluster.vips:
        if application.port is not None:
            opened = sh(t"timeout {seconds} bash -c ': </dev/tcp/{vip}/{application.port}' 2>/dev/null")
            yield f"{vip}:{application.port}", Request(opened)
        for name in application.server_names:
            host = name.replace("*", "kbootstrap-verify")
            if application.protocol == "https":
                yield f"https://{host} at {vip}", Request(curl("https", host, vip, HTTPS_PORT, *_pinned(application)))
            if application.protocol == "tls":
                yield f"https://{host} at {vip}", Request(curl("https", host, vip, HTTPS_PORT, "--insecure"))
            if application.protocol == "http":
                yield f"http://{host} at {vip}", Request(curl("http", host, vip, HTTP_PORT))
            elif application.redirect:
                yield f"http://{host} at {vip}", Request(curl("http", host, vip, HTTP_PORT), REDIRECT)


def _curl(seconds: int, scheme: str, host: str, vip: object, port: int, *options: str) -> Script:
    words = ("--output", "/dev/null", "--max-time", str(seconds), "--write-out", "%{http_code}", *options)
    return sh(t"{CURL} {words} --resolve {host}:{port}:{vip} {scheme}://{host}/")


def _pinned(application: Application) -> tuple[str, ...]:
    """The curl options that pin the public key of the application's TLS certificate.

    The hosts may not trust its issuer, so curl does not check the chain; `validate` and `up` do.
    """
    assert application.certificate is not None
    certificate = x509.load_pem_x509_certificate(read_file(application.certificate))
    key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return "--insecure", "--pinnedpubkey", f"sha256//{base64.b64encode(hashlib.sha256(key).digest()).decode()}"


def _problems(output: str, requests: dict[str, Request]) -> Iterator[tuple[str, str]]:
    results = dict(line.split("\t", 1) for line in output.splitlines() if "\t" in line)
    if not results:
        yield next(iter(requests)), output
    for label, result in results.items():
        status, _, exit_code = result.rpartition(" ")
        wanted = requests[label].wanted
        if exit_code != "0":
            yield label, CURL_ERRORS.get(exit_code, f"the request failed with exit code {exit_code}")
        elif status in GATEWAY_ERRORS:
            yield label, f"{status}: no worker responds"
        elif wanted and status != wanted:
            yield label, f"{status} instead of {wanted}"
