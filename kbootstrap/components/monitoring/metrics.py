"""Metrics of a host and of the daemons on it, for the add-on `monitoring`.

vmagent scrapes only this host and buffers what it cannot send, so samples from an API outage are delivered later.
"""

from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.binaries import LIBEXEC, NODE_EXPORTER, VMAGENT
from kbootstrap.components.certificates import local_apiserver
from kbootstrap.components.context import HostContext
from kbootstrap.components.etcd import backup
from kbootstrap.components.host.system import CONFIG_DIR, system_user
from kbootstrap.components.objects import yaml_file
from kbootstrap.components.reporting import CERTIFICATE, KEY, SECRETS, api_url, storage_pod_paths
from kbootstrap.components.service import NETWORK_SANDBOX, STRICT_SANDBOX, Service, flags, unit_path, unit_word
from kbootstrap.components.shell.scripts import install_script, script_paths
from kbootstrap.components.store_auth import HEADER, bearer
from kbootstrap.facts.installed.renewal import LAST_RENEWAL, TIMER_ERROR
from kbootstrap.facts.installed.runs import HOST_JOURNAL
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.model.reference import ports
from kbootstrap.model.sections.addons import settings_of
from kbootstrap.pki import paths
from kbootstrap.pki.derived import htpasswd
from kbootstrap.pki.stores import StoreCredential
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step

ADDON = "monitoring"
STORAGE_PORT = 8428

EXPORTER_UNIT = "node-exporter.service"
TEXTFILE_UNIT = "kbootstrap-metrics.service"
AGENT_UNIT = "vmagent.service"
CONFIG = CONFIG_DIR / "metrics.yaml"
UNSENT = STATE_DIR / "unsent-metrics"
TEXTFILE_SCRIPT = LIBEXEC / "host-metrics"
EXPORTER_USER = "prometheus"
"""The user of Debian's package too, so that the exporter can read the same text files."""
EXPORTER_HOME = NODE_EXPORTER.current.parent
EXPORTER_LOGINS = CONFIG_DIR / "node-exporter.yaml"
_SCRAPER = "vmagent"
_IGNORED_MOUNTS = "^/(dev|proc|run|sys|media|var/lib/docker/.+|var/lib/containers/storage/.+)($|/)"
"""The default would add series for the mounts of every pod in /run."""

_DROP_BUCKETS = {"source_labels": ["__name__"], "regex": ".+_bucket", "action": "drop"}
"""Drops histogram buckets: an apiserver has tens of thousands. Sums and counts are kept, which give averages."""

_DROP_IDLE_STATES = {
    "source_labels": ["__name__", "state"],
    "regex": "node_systemd_unit_state;(inactive|activating|deactivating)",
    "action": "drop",
}
"""A unit has one series per state; two states are enough."""
_DROP_ALL = {"source_labels": ["__name__"], "regex": ".+", "action": "drop"}
_BACKUP_TIMER = unit_path(backup.TIMER)


@dataclass(frozen=True, slots=True)
class HostMetricsScript:
    """Input of the host metrics script: its output file, the certificate directory, and the record of fault drills."""

    target: PurePosixPath
    journal: str | None
    directory: PurePosixPath = paths.KUBERNETES
    backup_timer: PurePosixPath = _BACKUP_TIMER
    renewal: PurePosixPath = LAST_RENEWAL
    timer_error: PurePosixPath = TIMER_ERROR


def metrics(ctx: HostContext) -> list[Step]:
    """Install the services that collect and send the host's metrics.

    Healthy when `journalctl -u vmagent` has no new errors.
    """
    directory = PurePosixPath(ctx.cluster.settings.backup.metrics)
    textfile = directory / "kbootstrap-host.prom"
    own = HostMetricsScript(textfile, HOST_JOURNAL if ctx.host.is_control_plane else None)
    exporter, writer, agent = _exporter(ctx, directory), _textfile_writer(ctx, textfile), _agent(ctx)
    return [
        *NODE_EXPORTER.install(ctx),
        *VMAGENT.install(ctx),
        system_user(EXPORTER_USER, EXPORTER_HOME),
        Directory(UNSENT),
        File(CONFIG, yaml_file(_config(ctx))),
        *install_script(TEXTFILE_SCRIPT, **asdict(own)),
        *writer.steps(TEXTFILE_UNIT, *script_paths(TEXTFILE_SCRIPT)),
        *agent.steps(AGENT_UNIT, *VMAGENT.inputs(ctx), CONFIG, SECRETS, CERTIFICATE, paths.CA_CERTIFICATE),
        _exporter_logins(ctx),  # once the agent has the password
        *exporter.steps(EXPORTER_UNIT, *NODE_EXPORTER.inputs(ctx)),
    ]


def _exporter_logins(ctx: HostContext) -> File:
    """Return the step that writes node_exporter's web configuration, which it reads for each request."""
    password = StoreCredential.of(ctx.pki.kubernetes.key).exporter_password(ctx.host.name)
    user, _, hashed = htpasswd(ctx.pki, _SCRAPER, password.encode()).strip().partition(":")
    return File(EXPORTER_LOGINS, yaml_file({"basic_auth_users": {user: hashed}}), secret=True)


def _exporter(ctx: HostContext, directory: PurePosixPath) -> Service:
    """The node_exporter unit. It has no file system sandbox, because it must see the host's mounts."""
    return Service(
        description="metrics of the host",
        documentation="https://github.com/prometheus/node_exporter",
        command=(
            str(NODE_EXPORTER.path()),
            f"--web.listen-address=127.0.0.1:{ports.NODE_EXPORTER}",
            f"--web.config.file={EXPORTER_LOGINS}",
            f"--collector.textfile.directory={directory}",
            f"--collector.filesystem.mount-points-exclude={_IGNORED_MOUNTS}",
            "--collector.netdev.address-info",  # shows which host holds a virtual IP
            "--collector.systemd",
            "--collector.systemd.unit-include=.+[.]service",
        ),
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        options={"User": EXPORTER_USER, "CapabilityBoundingSet": "", "NoNewPrivileges": "yes"},
    )


def _textfile_writer(ctx: HostContext, target: PurePosixPath) -> Service:
    return Service(
        description="metrics of certificates and drills",
        documentation="https://github.com/prometheus/node_exporter#textfile-collector",
        command=(str(TEXTFILE_SCRIPT),),
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        after_stop=(f"/bin/rm -f {unit_word(str(target))}",),
        options=NETWORK_SANDBOX,
    )


def _agent(ctx: HostContext) -> Service:
    arguments = flags(
        {
            "promscrape.config": CONFIG,
            "promscrape.maxScrapeSize": "64MB",
            "httpListenAddr": "",  # it would pass on what any local user writes
            "remoteWrite.url": tuple(
                api_url(ctx, f"{path}/api/v1/write") for path in storage_pod_paths(ctx.cluster, ADDON, STORAGE_PORT)
            ),
            "remoteWrite.headers": f"{HEADER}: {bearer('%{SENDER_TOKEN}')}",  # vmagent expands the variable
            "remoteWrite.tlsCAFile": paths.CA_CERTIFICATE,
            "remoteWrite.tlsCertFile": CERTIFICATE,
            "remoteWrite.tlsKeyFile": KEY,
            "remoteWrite.flushInterval": "5s",
            # Both default to a minute, during which a live host would count as unreachable.
            "remoteWrite.sendTimeout": "15s",
            "remoteWrite.retryMaxInterval": "5s",
            "remoteWrite.tmpDataPath": UNSENT,
            "remoteWrite.maxDiskUsagePerURL": "540MB",  # vmagent's minimum
        },
        {},
    )
    return Service(
        description="agent that sends metrics to the cluster",
        documentation="https://docs.victoriametrics.com/victoriametrics/vmagent/",
        command=(str(VMAGENT.path()), *arguments),
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        environment_file=SECRETS,
        options={**STRICT_SANDBOX, "ReadWritePaths": str(UNSENT)},
    )


def _config(ctx: HostContext) -> Mapping[str, Any]:
    seconds = getattr(settings_of(ctx.cluster.settings.addons, ADDON), "interval_seconds")  # noqa: B009 - from data
    return {"global": {"scrape_interval": f"{seconds}s"}, "scrape_configs": list(_jobs(ctx))}


def _jobs(ctx: HostContext) -> Iterator[Mapping[str, Any]]:
    """The host's scrape jobs, with the names that dashboards expect."""
    host, name = ctx.host, ctx.host.name
    yield _exporter_job("node", name, _DROP_IDLE_STATES)
    # Only its `up` series is kept: the alert HostSilent must not wait for the scrape interval.
    heartbeat = _exporter_job("heartbeat", name, _DROP_ALL)
    yield {**heartbeat, "scrape_interval": "5s", "params": {"collect[]": ["time"]}}
    if host.is_etcd:
        yield _job("etcd", name, f"127.0.0.1:{ports.ETCD_METRICS}")
    if host.is_control_plane:
        yield _secure(_job("kube-apiserver", name, local_apiserver(ctx), _DROP_BUCKETS))
        for daemon, port in (
            ("kube-controller-manager", ports.CONTROLLER_MANAGER),
            ("kube-scheduler", ports.SCHEDULER),
        ):
            # Their certificates are self-signed and regenerated at each start; the scrape stays on this host.
            yield _secure(_job(daemon, name, f"127.0.0.1:{port}", _DROP_BUCKETS), verified=False)
    if host.is_node:
        if ctx.cluster.settings.has_kube_proxy:
            yield _job("kube-proxy", name, f"127.0.0.1:{ports.KUBE_PROXY_METRICS}", _DROP_BUCKETS)
        kubelet = f"{host.address}:{ports.KUBELET}"
        yield _secure(_job("kubelet", name, kubelet, _DROP_BUCKETS))
        yield {**_secure(_job("cadvisor", name, kubelet, *_CONTAINER_SERIES)), "metrics_path": "/metrics/cadvisor"}


_CONTAINER_SERIES = (
    {
        "source_labels": ["__name__"],
        "regex": "container_(cpu_usage_seconds_total|cpu_cfs_(throttled_)?periods_total|memory_working_set_bytes"
        "|oom_events_total|network_(receive|transmit)_bytes_total)",
        "action": "keep",
    },
    {"source_labels": ["pod"], "regex": "", "action": "drop"},
    # The pod-level total, which duplicates the containers' series.
    {"source_labels": ["__name__", "container"], "regex": "container_(cpu|memory|oom)_.+;", "action": "drop"},
    {"regex": "id|image|name", "action": "labeldrop"},
)
"""Keeps cAdvisor's per-container series and drops those of the parent slices."""


def _job(name: str, host: str, target: str, *relabelled: Mapping[str, Any]) -> Mapping[str, Any]:
    return {
        "job_name": name,
        "static_configs": [{"targets": [target], "labels": {"instance": host}}],
        "metric_relabel_configs": [dict(rule) for rule in relabelled],  # a shared object would become a YAML alias
    }


def _exporter_job(name: str, host: str, relabelled: Mapping[str, Any]) -> Mapping[str, Any]:
    login = {"username": _SCRAPER, "password": "%{EXPORTER_PASSWORD}"}
    return {**_job(name, host, f"127.0.0.1:{ports.NODE_EXPORTER}", relabelled), "basic_auth": login}


def _secure(job: Mapping[str, Any], *, verified: bool = True) -> Mapping[str, Any]:
    trust = {"ca_file": str(paths.CA_CERTIFICATE)} if verified else {"insecure_skip_verify": True}
    return {**job, "scheme": "https", "tls_config": {"cert_file": str(CERTIFICATE), "key_file": str(KEY), **trust}}
