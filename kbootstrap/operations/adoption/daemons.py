"""Translate a daemon's flags, the files that they name, and its environment."""

import re
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.control_plane.kube_apiserver import AUDIT_LOG
from kbootstrap.masking.names import mentions_secret
from kbootstrap.masking.text import mask
from kbootstrap.model.cluster import Host
from kbootstrap.model.sections.flag_files import files_directory
from kbootstrap.model.sections.service_accounts import ISSUER_FLAG
from kbootstrap.operations.adoption.findings import Draft
from kbootstrap.operations.adoption.flags import CLAIM_FLAG, extra_args

_REFERENCE = re.compile(
    r"""(?<![\w-])(?:path|kubeConfigFile|kubeconfig|certificate-authority|client-certificate|client-key|tokenFile"""
    r"""|caBundle|clientCert|clientKey|udsName|ca-file)"? *[:=] *["']?([^\s"',}]+)"""
)
"""Matches the keys with which Kubernetes' configuration files name other files."""
_KUBELET_TLS = ("cert-dir", "tls-cert-file", "tls-private-key-file", "client-ca-file")


def daemon_section(draft: Draft, host: Host, daemon: str) -> dict[str, Any]:
    """Return the inventory's section for a daemon as it runs on one host."""
    setup = draft.found.setups[host.name]
    written = getattr(draft.cluster.settings_for(host), daemon.replace("-", "_"))
    section: dict[str, Any] = {"extra_args": {}}
    for name, value in extra_args(draft.cluster, host, daemon, setup.flags(daemon)).items():
        if f"{daemon}:{name}" in draft.discarded or name in written.extra_args:
            continue
        if not value.startswith("/") or name == "etcd-prefix":
            section["extra_args"][name] = value
        elif not _add_path(draft, host, daemon, name, section):
            what = f"{daemon} has --{name}={value}, which cannot be copied with all that it needs"
            draft.refuse(what, f"{daemon}:{name}", host.name)
    if daemon in ("etcd", "kube-apiserver"):
        variables = setup.container(daemon).get("env") or ()
        wanted = (
            variable
            for variable in variables
            if "value" in variable and f"{daemon}:{variable['name']}" not in draft.discarded
        )
        # etcd's own variables are among its flags, and it does not start with both.
        section["environment"] = {
            variable["name"]: variable["value"] for variable in wanted if not variable["name"].startswith("ETCD_")
        }
    return section


def _add_path(draft: Draft, host: Host, daemon: str, flag: str, section: dict[str, Any]) -> bool:
    """Add a flag that names a path to `section`. Return whether that is possible."""
    setup, flags = draft.found.setups[host.name], section["extra_args"]
    path = setup.flags(daemon)[flag]
    content = setup.file(daemon, path)
    if daemon == "etcd" or (daemon == "kubelet" and flag in _KUBELET_TLS):
        return False
    if flag == "audit-log-path":  # the unit may write only to kbootstrap's directory
        flags[flag] = "-" if path == "/dev/stdout" else str(AUDIT_LOG)
    elif (daemon == "kubelet" and not (content and flag.endswith("-config"))) or flag.endswith("-plugin-dir"):
        flags[flag] = setup.host_path(daemon, path)
    elif content is None or not _keeps_references(draft, host, daemon, flag, content):
        return False
    elif flag == "audit-policy-file":
        section["audit_policy"] = draft.copy(host, daemon, path, content)
    elif flag == "oidc-ca-file":
        flags[flag] = draft.copy(host, daemon, path, content)
    else:
        name = flag + PurePosixPath(path).suffix
        key = "secret_files" if mentions_secret(flag) or mask(content) != content else "files"
        section.setdefault(key, {})[name] = draft.copy(host, daemon, name, content, secret=key == "secret_files")
        flags[flag] = str(files_directory(daemon) / name)
    return True


def _keeps_references(draft: Draft, host: Host, daemon: str, flag: str, content: str) -> bool:
    """Whether the daemon still finds the files that a file names, from another directory and outside of its pod."""
    setup = draft.found.setups[host.name]
    named = set() if flag == "authentication-config" else set(_REFERENCE.findall(content))  # its paths are URLs
    draft.unmanaged += ((host.name, path) for path in sorted(named - set(setup.flags(daemon).values())))
    return all(re.match("/(?!(home|root|tmp)/)", path) and setup.host_path(daemon, path) == path for path in named)


def take_issuers(draft: Draft, flags: dict[str, str]) -> dict[str, Any]:
    """Move the issuers of users' and pods' tokens out of the apiservers' common `flags`, and return their sections."""
    cluster = draft.cluster
    first, *others = (draft.found.setups[host.name].arguments("kube-apiserver") for host in cluster.control_planes)
    repeated = {}
    for name in (ISSUER_FLAG, CLAIM_FLAG):
        repeated[name] = [] if f"kube-apiserver:{name}" in draft.discarded else first.get(name, [])
        if any(arguments.get(name) != first.get(name) for arguments in others):
            what = f"{name} of kube-apiserver differs between the hosts"
            draft.refuse(what, f"kube-apiserver:{name}", remedy="make them equal")
    sections: dict[str, Any] = {}
    if (issuers := list(dict.fromkeys(repeated[ISSUER_FLAG]))) not in ([], list(cluster.token_issuers)):
        sections["service_accounts"] = {"issuers": issuers}
    oidc = {name.removeprefix("oidc-"): flags.pop(name) for name in [*flags] if name.startswith("oidc-")}
    if oidc.get("issuer-url") not in (
        None,
        "",
        *(issuer.url for issuer in cluster.settings.authentication.issuers.values()),
    ):
        sections["authentication"] = {"issuers": {"oidc": _oidc_issuer(oidc, repeated[CLAIM_FLAG])}}
    return sections


def _oidc_issuer(flags: dict[str, str], required: list[str]) -> dict[str, Any]:
    """Return an issuer whose users and groups have the names that the apiserver derives from its `oidc-` flags."""
    claim = flags.get("username-claim", "sub")
    prefix = flags.get("username-prefix") or ("-" if claim == "email" else f"{flags['issuer-url']}#")
    issuer = {
        "url": flags["issuer-url"],
        "client_id": flags.get("client-id"),
        "ca_file": flags.get("ca-file") or None,
        "username_claim": claim,
        "username_prefix": "" if prefix == "-" else prefix,
        # Without the flag, users have no groups: the default claim could give them some.
        "groups_claim": flags.get("groups-claim") or "no-groups",
        "groups_prefix": flags.get("groups-prefix", ""),
        "required_claims": dict(pair.partition("=")[::2] for pair in required) or None,
    }
    return {key: value for key, value in issuer.items() if value is not None}
