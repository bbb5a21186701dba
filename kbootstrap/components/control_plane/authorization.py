"""The apiserver's authorizers, and the webhook that denies revoked kubeconfigs.

RBAC cannot deny, and a certificate that names its user has that user's permissions. So such a certificate also has a
group of its own, and the first authorizer sends the requests of these groups to an Nginx on the same host. That denies
them unless the kubeconfig's ClusterRoleBinding is in effect. It keeps no state, so a host has nothing to catch up on.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.certificates import key_pair
from kbootstrap.components.context import HostContext
from kbootstrap.components.host.system import CONFIG_DIR, system_user
from kbootstrap.components.objects import yaml_file
from kbootstrap.components.service import http_service, unit_path
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.kube.requests import CURL
from kbootstrap.model.reference import ports
from kbootstrap.pki import paths
from kbootstrap.render.renderer import render
from kbootstrap.shell import sh
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit

UNIT = "kube-access-nginx.service"
USER = "kube-access"
"""Not the user of the proxies, which face the network: this nginx has the apiserver's keys in its memory."""
DIRECTORY = CONFIG_DIR / "access"
CONFIG = DIRECTORY / "authorization.yaml"
WEBHOOK_KUBECONFIG = DIRECTORY / "webhook.conf"
NGINX_CONFIG = DIRECTORY / "nginx.conf"
RUNTIME = PurePosixPath("/run/kube-access-nginx")
INPUTS = (CONFIG, WEBHOOK_KUBECONFIG)
"""The files that the apiserver reads."""

FLAG = "authorization-config"
GROUP_PREFIX = "kbootstrap:kubeconfig:"
"""Followed by its ID, the name of a kubeconfig's group, ClusterRole and ClusterRoleBinding."""

_LISTEN = f"127.0.0.1:{ports.KUBECONFIG_WEBHOOK}"
_REPLACED_FLAG = re.compile(r"authorization[-_](mode|webhook.*)")


@dataclass(frozen=True, slots=True)
class _Nginx:
    """Configuration of the webhook. `serving` and `client` are the apiserver's certificates, each with its key."""

    apiserver: str
    serving: tuple[PurePosixPath, PurePosixPath]
    client: tuple[PurePosixPath, PurePosixPath]
    user: str
    open_files: int
    listen: str = _LISTEN
    ca: PurePosixPath = paths.CA_CERTIFICATE
    runtime: PurePosixPath = RUNTIME
    prefix: str = GROUP_PREFIX


class _WebhookUnit(Unit):
    def serves(self, facts: Facts) -> bool:
        """It does not make a host with a dead apiserver look serving: a rollout must repair such a host first."""
        return False


def authorization(ctx: HostContext, serving: PurePosixPath, client: PurePosixPath) -> list[Step]:
    """Write the apiserver's INPUTS, and run the webhook with its certificates `serving` and `client` (without suffix).

    Healthy when `curl --cacert /etc/kubernetes/pki/ca.crt --data {} https://127.0.0.1:6447` returns a denial.
    """
    settings = ctx.cluster.settings
    limit = settings.systemd.limit_nofile
    apiserver = f"{ctx.host.address}:{ctx.cluster.apiserver_port}"
    config = _Nginx(apiserver, key_pair(serving), key_pair(client), USER, limit)
    service = http_service("Authorization webhook that denies revoked kubeconfigs", NGINX_CONFIG, RUNTIME, limit)
    return [
        system_user(USER, RUNTIME),
        Directory(DIRECTORY),
        File(CONFIG, _authorization_config(settings.kube_apiserver.extra_args)),
        File(WEBHOOK_KUBECONFIG, _webhook_kubeconfig()),
        File(NGINX_CONFIG, render("kube-apiserver/access-nginx.conf.j2", config)),
        service.file(UNIT),
        _WebhookUnit(UNIT, (unit_path(UNIT), NGINX_CONFIG, config.ca, *config.serving, *config.client), "reload"),
    ]


def other_flags(extra_args: Mapping[str, str]) -> dict[str, str]:
    """Return the inventory's flags without those that CONFIG replaces: the apiserver refuses to start with both."""
    return {name: value for name, value in extra_args.items() if not _REPLACED_FLAG.fullmatch(name)}


def modes(extra_args: Mapping[str, str]) -> list[str]:
    """Return the types of the authorizers that follow the webhook. The flag with an underscore appends to the list."""
    listed = f"{extra_args.get('authorization-mode', 'Node,RBAC')},{extra_args.get('authorization_mode', '')}"
    return list(filter(None, listed.split(",")))


def ignores_revocations(apiserver: str) -> Succeeds:
    """The fact whether the unit `apiserver` runs or would start without the webhook, or that admits an unknown ID."""
    show = sh(t"systemctl show --value {apiserver} --property")
    return Succeeds(
        sh(t"""command=$({show}=ExecStart) && pid=$({show}=MainPID) || exit 0
case $command in "") exit 1 ;; *--{FLAG}={CONFIG}*) ;; *) exit 0 ;; esac
[ "$pid" = 0 ] || grep -q -e --{FLAG}={CONFIG} "/proc/$pid/cmdline" || exit 0
{CURL} --max-time 5 --cacert {paths.CA_CERTIFICATE} --data '{{}}' https://{_LISTEN} | grep -q '"denied": false'""")
    )


def _authorization_config(extra_args: Mapping[str, str]) -> bytes:
    revocation = {
        **_connection(WEBHOOK_KUBECONFIG),
        "subjectAccessReviewVersion": "v1",
        "failurePolicy": "Deny",
        "cacheUnauthorizedRequests": False,  # would also cache "no opinion", and so delay a revocation
        "matchConditionSubjectAccessReviewVersion": "v1",
        "matchConditions": [{"expression": f"request.groups.exists(name, name.startsWith('{GROUP_PREFIX}'))"}],
    }
    others = (
        {"type": mode, "name": mode.lower()} | ({"webhook": _own_webhook(extra_args)} if mode == "Webhook" else {})
        for mode in modes(extra_args)
    )
    authorizers = [{"type": "Webhook", "name": "kubeconfigs", "webhook": revocation}, *others]
    return yaml_file(
        {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration", "authorizers": authorizers}
    )


def _own_webhook(extra_args: Mapping[str, str]) -> dict[str, Any]:
    """Translate the inventory's `authorization-webhook-*` flags as the apiserver does (options/authorization.go)."""
    given = {name.replace("_", "-").removeprefix("authorization-webhook-"): value for name, value in extra_args.items()}
    webhook = {
        **_connection(PurePosixPath("/", given.get("config-file", ""))),
        "subjectAccessReviewVersion": given.get("version", "v1beta1"),
        "failurePolicy": "NoOpinion",
    }
    for kind in ("authorized", "unauthorized"):
        if ttl := given.get(f"cache-{kind}-ttl"):  # in the file, zero would select the default
            webhook |= {f"{kind}TTL": ttl} if re.search("[1-9]", ttl) else {f"cache{kind.title()}Requests": False}
    return webhook


def _connection(kubeconfig: PurePosixPath) -> dict[str, Any]:
    return {"connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": str(kubeconfig)}, "timeout": "30s"}


def _webhook_kubeconfig() -> bytes:
    """It uses TLS, because any process could take the port while Nginx is stopped, and a webhook can allow anything."""
    server = {"server": f"https://{_LISTEN}", "certificate-authority": str(paths.CA_CERTIFICATE)}
    return yaml_file(
        {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "webhook", "cluster": server}],
            "contexts": [{"name": "webhook", "context": {"cluster": "webhook"}}],
            "current-context": "webhook",
        }
    )
