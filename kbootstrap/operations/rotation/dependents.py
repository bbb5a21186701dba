"""The pods, Secrets and kubeconfigs that depend on the keys that a rotation replaces."""

import base64
import secrets
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from kbootstrap.components import store_auth
from kbootstrap.components.cluster.core_addons import DNS_WORKLOADS
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.node.kubelet import POD_TOKENS
from kbootstrap.errors import CommandFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.certificates import PRINT_CERTIFICATES, parse_printed_certificates
from kbootstrap.facts.installed.tokens import pods_signed_by, signing_key
from kbootstrap.operations.rotation.api import RESUME_HINT, RotationHosts
from kbootstrap.pki.digests import key_ids
from kbootstrap.pki.pem import certificates, is_signed_by
from kbootstrap.pki.replacement import replaced_ids, stranded_before
from kbootstrap.pki.rotation_record import Key, RotationRecord
from kbootstrap.records.access.store import describe, valid_kubeconfigs
from kbootstrap.shell import sh
from kbootstrap.transport.parallel import on_all

_TOKEN_TYPE = "kubernetes.io/service-account-token"  # noqa: S105 - a type of Secret
_OTHER_SECRETS = sh(t"type!={_TOKEN_TYPE},type!=helm.sh/release.v1")


def clients(hosts: RotationHosts, record: RotationRecord) -> list[str]:
    """Describe the credentials that stop working when the old keys are dropped, and that only their users can renew."""
    credentials = [*_kubeconfigs(hosts, record), *_secrets_with_certificates(hosts, record)]
    if Key.CA in record.pairs:
        stores = store_auth.enabled_stores(hosts.cluster)
        credentials += [f"copies of the token in Secret {name}/{store_auth.SECRET}, as in a Grafana" for name in stores]
    if Key.SERVICE_ACCOUNT in record.pairs:
        credentials += [
            f"the token in Secret {name}, which gets a new one" for name in old_token_secrets(hosts, record)
        ]
        credentials.append("tokens from `kubectl create token`")
    return credentials


def renew_token_secrets(hosts: RotationHosts, record: RotationRecord) -> None:
    """Remove old tokens from service account token Secrets, so that the controller-manager issues new ones."""
    names = (name.split("/") for name in old_token_secrets(hosts, record))
    hosts.patch([f"/api/v1/namespaces/{space}/secrets/{name}" for space, name in names], {"data": {"token": None}})


def old_token_secrets(hosts: RotationHosts, record: RotationRecord) -> list[str]:
    """The names of the service account token Secrets without a token from the new key, also those from a backup."""
    new = key_ids(record.pairs[Key.SERVICE_ACCOUNT].new)
    listed = hosts.list("secrets", f"type={_TOKEN_TYPE}")
    tokens = {_name(secret): base64.b64decode((secret.get("data") or {}).get("token", "")) for secret in listed}
    return [name for name, token in tokens.items() if signing_key(token.decode(errors="replace")) not in new]


def _name(item: Mapping[str, Any]) -> str:
    return "{namespace}/{name}".format(**item["metadata"])


def _running_pods(hosts: RotationHosts) -> Iterator[Mapping[str, Any]]:
    return (pod for pod in hosts.list("pods", "status.phase=Running") if "deletionTimestamp" not in pod["metadata"])


def old_token_pods(hosts: RotationHosts, record: RotationRecord) -> list[str]:
    """The names of the running pods that have a mounted token from the old key."""
    old = replaced_ids(record.pairs[Key.SERVICE_ACCOUNT])
    nodes = {host.name: hosts.connections[host.name] for host in hosts.cluster.nodes}
    tokens = on_all(nodes, lambda _name, node: read_facts(node, (POD_TOKENS,))[POD_TOKENS])
    uids = {uid for of_node in tokens.values() for uid in pods_signed_by(of_node, old)}
    return [_name(pod) for pod in _running_pods(hosts) if pod["metadata"]["uid"] in uids] if uids else []


def stranded_pods(hosts: RotationHosts, record: RotationRecord) -> list[str]:
    """The names of the running pods that lose the API at the switch, unless they read the cluster's CA again."""
    moment = stranded_before(record, datetime.now(UTC))
    if moment is None:
        return []
    return [_name(pod) for pod in _running_pods(hosts) if _mounts_ca(pod) and _has_started_before(pod, moment)]


def _mounts_ca(pod: Mapping[str, Any]) -> bool:
    projections = (volume.get("projected", {}) for volume in pod["spec"].get("volumes", ()))
    sources = (source for projection in projections for source in projection.get("sources") or ())
    return any(source.get("configMap", {}).get("name") == "kube-root-ca.crt" for source in sources)


def _has_started_before(pod: Mapping[str, Any], moment: datetime) -> bool:
    running = (container["state"].get("running") for container in pod["status"].get("containerStatuses", ()))
    return any(datetime.fromisoformat(state["startedAt"]) < moment for state in running if state)


def restart_dns(hosts: RotationHosts) -> None:
    """Replace the pods of CoreDNS, so that they read the cluster's CA again."""
    restart = kubectl(sh(t"--namespace=kube-system rollout restart {DNS_WORKLOADS}"))
    hosts.output(hosts.control_plane, restart, "CoreDNS cannot be restarted")


def _kubeconfigs(hosts: RotationHosts, record: RotationRecord) -> Iterator[str]:
    if Key.CA in record.pairs:
        old = replaced_ids(record.pairs[Key.CA])
        for issued in valid_kubeconfigs(hosts.cluster, hosts.connections):
            if issued.ca_key in old:
                yield f"the kubeconfig of {describe([issued])}, valid until {issued.expires[:10]}"
        yield "kubeconfigs from kbootstrap 0.3 or earlier, and other unrecorded client certificates"


def _secrets_with_certificates(hosts: RotationHosts, record: RotationRecord) -> Iterator[str]:
    """Describe the Secrets with a certificate from an old CA, also in a kubeconfig.

    Unlike other responses, this one is filtered on the host, so that no key leaves it.
    """
    old = {key: list(certificates(pair.old)) for key, pair in record.pairs.items() if key != Key.SERVICE_ACCOUNT}
    if not old:
        return
    marker = f"secret-{secrets.token_hex(8)}"
    values = '{{range .data}}{{"\\n"}}{{base64decode .}}{{end}}'
    template = f"{{{{range .items}}}}{marker} {{{{.metadata.namespace}}}}/{{{{.metadata.name}}}}{values}\n{{{{end}}}}"
    get = kubectl(sh(t"get secrets --all-namespaces --field-selector={_OTHER_SECRETS} -o go-template={template}"))
    rules = f'$1 == "{marker}" {{ print "file " $2; inside = 0 }}{PRINT_CERTIFICATES}'
    failure = "secrets cannot be listed"
    text = hosts.output(hosts.control_plane, sh(t"{{ {get} && echo {marker} end; }} | awk {rules}"), failure)
    if not text.endswith("file end"):
        raise CommandFailed(failure, host=hosts.control_plane.name, hint=RESUME_HINT)
    for secret in parse_printed_certificates(text.encode()):
        with suppress(ValueError):
            held = list(certificates(secret.pem))
            for key in (key for key, issuers in old.items() if any(is_signed_by(leaf, issuers) for leaf in held)):
                yield f"Secret {secret.path}, which has a certificate from the old {key}"
