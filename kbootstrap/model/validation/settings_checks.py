"""Consistency checks for an inventory's settings."""

from collections.abc import Collection, Iterator

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.inventory import Inventory
from kbootstrap.model.overrides import locate
from kbootstrap.model.policy.minors import UNTESTED, is_next_minor, unsupported_hint
from kbootstrap.model.sections.addons import settings_of
from kbootstrap.model.sections.runtimes import RUNC, RUNC_SHIM
from kbootstrap.model.values.fields import InvalidValue, host_dir
from kbootstrap.model.versions import Version

HEARTBEATS_PER_ELECTION = 5
"""etcd does not start with fewer heartbeats per election timeout."""
MIN_ETCD_VERSION = Version(3, 5, 10)
"""The first version whose etcdutl can keep revisions increasing after a restore (`--bump-revision`)."""
MIN_CONTAINERD_VERSION = Version(2, 0, 0)
"""The first version that reads version 3 of containerd's configuration."""
COMPACTION = "etcd-compaction-interval"
"""The apiserver's flag; by default it compacts every 5 minutes, and with 0 never."""
MAX_QUOTA = 8 * 2**30
"""etcd warns about larger quotas: snapshots and restarts become slow."""
_SWITCH = {"true": 1, "yes": 1, "on": 1, "false": 0, "no": 0, "off": 0}
_FORWARDING = ("net.ipv4.ip_forward", "net.ipv4.conf.all.forwarding")


def check_etcd(cluster: Cluster) -> Iterator[Problem]:
    """Check etcd's timeouts, version, compaction and quota."""
    etcd = cluster.settings.etcd
    least = HEARTBEATS_PER_ELECTION * etcd.heartbeat_ms
    if etcd.election_ms < least:
        message = f"the election timeout {etcd.election_ms} ms must be {HEARTBEATS_PER_ELECTION} heartbeats or more"
        yield Problem.at(("etcd", "election_ms"), message, f"at least {least}, or a shorter heartbeat_ms")
    version = cluster.settings.artifacts.versions.get("etcd")
    if version is not None and version < MIN_ETCD_VERSION:
        message = f"etcd {version} is too old: it could not be restored from a backup"
        yield Problem.at(("artifacts", "versions", "etcd"), message, f"{MIN_ETCD_VERSION} or later")
    if "auto_compaction" in etcd.model_fields_set and COMPACTION not in cluster.settings.kube_apiserver.extra_args:
        message = "the apiservers compact etcd's history to the last 5 minutes, regardless of this setting"
        hint = f"to keep more: kube_apiserver: {{extra_args: {{{COMPACTION}: 0s}}}}"
        yield Problem.at(("etcd", "auto_compaction"), message, hint, warning=True)
    if etcd.quota_bytes > MAX_QUOTA:
        message = f"a quota above {MAX_QUOTA // 2**30} GiB makes snapshots and restarts slow"
        yield Problem.at(("etcd", "quota_bytes"), message, warning=True)


def check_containerd_version(cluster: Cluster) -> Iterator[Problem]:
    """Warn of a containerd that does not know its configuration's format."""
    version = cluster.settings.artifacts.versions.get("containerd")
    if version is not None and version < MIN_CONTAINERD_VERSION:
        message, hint = f"containerd {version} is too old for its configuration", f"{MIN_CONTAINERD_VERSION} or later"
        yield Problem.at(("artifacts", "versions", "containerd"), message, hint, warning=True)


def check_certificates(cluster: Cluster) -> Iterator[Problem]:
    """Check that certificates outlive their renewal window but not their CA."""
    lifetimes = cluster.settings.certificates
    if lifetimes.renew_before_days >= lifetimes.days:
        message = f"certificates of {lifetimes.days} days would always be due for renewal"
        yield Problem.at(("certificates", "renew_before_days"), message, f"less than {lifetimes.days}")
    if lifetimes.days > lifetimes.authority_days:
        message = f"certificates cannot outlive their CA ({lifetimes.authority_days} days)"
        yield Problem.at(("certificates", "days"), message, "increase ca_days")


def check_sysctls(cluster: Cluster) -> Iterator[Problem]:
    """Check that boolean sysctls are numbers; only printk_devkmsg accepts on and off. Warn if pods get no routing."""
    for name, value in cluster.settings.host.sysctls.items():
        if value.lower() in _SWITCH and not name.endswith("printk_devkmsg"):
            hint = f"write {_SWITCH[value.lower()]}"
            yield Problem.at(("host", "sysctls", name), f"the kernel does not accept {value!r}", hint)
        elif name.replace("/", ".") in _FORWARDING and value.strip() == "0":
            message = "nodes route the traffic of their pods, which stops without forwarding"
            hint = "remove it, unless it applies only to hosts that are not nodes"
            yield Problem.at(("host", "sysctls", name), message, hint, warning=True)


def check_firewall_clients(cluster: Cluster) -> Iterator[Problem]:
    """Warn if `firewall_clients` applies to no host whose firewall kbootstrap manages."""
    listing = [host for host in cluster.hosts if cluster.settings_for(host).host.firewall_clients]
    if listing and all(cluster.settings_for(host).host.firewall != "manage" for host in listing):
        where = locate(("host", "firewall_clients"), cluster.settings, listing[0].overrides)
        message = "this neither opens nor restricts anything, because the firewall is not managed"
        yield Problem.at(where, message, "add `firewall: manage` next to it, or remove it", warning=True)


def check_runtimes(cluster: Cluster) -> Iterator[Problem]:
    """Check that runtimes like runc name their binary, and that the default runtime is one of the host's."""
    containerd = cluster.settings.containerd
    for name, runtime in containerd.runtimes.items():
        if runtime.type == RUNC_SHIM and runtime.binary is None:
            hint = "such as binary: /usr/bin/crun, or type: io.containerd.runsc.v1"
            yield Problem.at(
                ("containerd", "runtimes", name), "a runtime needs `binary`, or the `type` of its shim", hint
            )
    if containerd.default_runtime not in (RUNC, *containerd.runtimes):
        message = f"not all of these hosts have the runtime {containerd.default_runtime!r}"
        yield Problem.at(("containerd", "default_runtime"), message, "add it to `runtimes`, next to this key")


def check_backup_secrets(cluster: Cluster) -> Iterator[Problem]:
    """Warn about secrets in a backup target's `options`. They still work, because the first release accepted them."""
    for name, target in cluster.settings.backup.targets.items():
        for option in target.inline_secrets:
            where = ("backup", "targets", name, "options", option)
            hint = f"next to options: secrets: {{{option}: {{file: PATH}}}}"
            yield Problem.at(where, "this is a secret, and does not belong in an inventory", hint, warning=True)


def check_metrics_directory(cluster: Cluster) -> Iterator[Problem]:
    """Check that the metrics directory is absolute. Backups work without it; the monitoring add-on does not."""
    try:
        host_dir(cluster.settings.backup.metrics)
    except InvalidValue as error:
        is_optional = settings_of(cluster.settings.addons, "monitoring") is None
        yield Problem.at(("backup", "metrics"), str(error), error.hint, warning=is_optional)


def check_backups(cluster: Cluster) -> Iterator[Problem]:
    """Report backups that would be lost with the hosts, lack the CAs, or have no volumes to back up."""
    backup = cluster.settings.backup
    if backup.on and not backup.targets:
        message = "without targets, backups are lost together with the hosts"
        yield Problem.at(("backup",), message, "targets: {NAME: {type: …, path: …}}", warning=True)
    if backup.volumes and settings_of(cluster.settings.addons, "local-path") is None:
        message = "only volumes of the add-on local-path are backed up, and it is not enabled"
        yield Problem.at(("backup", "volumes"), message, "addons: {local-path: {}}")
    if backup.on and cluster.settings.managed_by and not any(host.is_control_plane for host in cluster.etcd_members):
        message = "dedicated etcd hosts do not have the cluster's CAs: back those up yourself"
        yield Problem.at(("backup",), message, "see `kbootstrap manual backups`", warning=True)


def check_unused(inventory: Inventory, cluster: Cluster) -> Iterator[Problem]:
    """Warn about sections that configure components that are not installed."""
    if "keepalived" in inventory.model_fields_set and not cluster.vips:
        message = f"there is no keepalived with the endpoint mode {cluster.settings.endpoint.mode} and no VIP"
        yield Problem.at(("keepalived",), message, "cluster: {endpoint: {vip: ADDRESS}}", warning=True)
    if "flannel" in inventory.model_fields_set and not cluster.settings.network.has_flannel:
        yield Problem.at(("flannel",), f"unused section: network.cni is {cluster.settings.network.cni}", warning=True)


def check_version(cluster: Cluster, known: Collection[str] | None) -> Iterator[Problem]:
    """Check that the Kubernetes version belongs to a known minor release, such as `1.36`. None allows any."""
    version, where = cluster.kubernetes, ("cluster", "kubernetes")
    if known is None or version.series in known or cluster.settings.managed_by:
        return
    if cluster.settings.artifacts.allow_next_minor and is_next_minor(version, known):
        yield Problem.at(where, UNTESTED.format(version=version), warning=True)
    else:
        yield Problem.at(where, f"Kubernetes {version} is not supported", unsupported_hint(version, known))
