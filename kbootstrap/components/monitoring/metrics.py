"""Metrics of a host and of the daemons on it, for the add-on `monitoring`.

vmagent asks them on this host alone, and keeps what it cannot send: what happened while the API was away is told later.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.binaries import LIBEXEC, VMAGENT
from kbootstrap.components.certificates import own_apiserver
from kbootstrap.components.control_plane import backup, etcd
from kbootstrap.components.host.system import CONFIG_FOLDER, STATE_FOLDER
from kbootstrap.components.node.kubelet import PORT as KUBELET_PORT
from kbootstrap.components.objects import yaml_file
from kbootstrap.components.reporting import CERTIFICATE, KEY, address, gatherers
from kbootstrap.components.service import CONFINED, NETWORKING, Service, flags, unit_path, unit_word
from kbootstrap.components.site import Site
from kbootstrap.facts.runs import HOST_JOURNAL
from kbootstrap.model.addons import settings_of
from kbootstrap.pki import paths
from kbootstrap.render.renderer import render
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit

ADDON = "monitoring"
GATHERING_PORT = 8428
AGENT_PORT = 8429
EXPORTER_PORT = 19100
"""Not node_exporter's usual one, where hosts may have one of their own."""

EXPORTER_UNIT = "node-exporter.service"
OWN_UNIT = "kbootstrap-metrics.service"
AGENT_UNIT = "vmagent.service"
UNITS = (AGENT_UNIT, OWN_UNIT, EXPORTER_UNIT)
CONFIG = CONFIG_FOLDER / "metrics.yaml"
UNSENT = STATE_FOLDER / "unsent-metrics"
OWN_SCRIPT = LIBEXEC / "host-metrics"
EXPORTER_USER = "prometheus"
"""Made by the package of node_exporter."""

_NO_DISTRIBUTIONS = {"source_labels": ["__name__"], "regex": ".+_bucket", "action": "drop"}
"""An apiserver has tens of thousands of them; sums and counts are kept, which give means."""

_NO_IDLE_STATES = {
    "source_labels": ["__name__", "state"],
    "regex": "node_systemd_unit_state;(inactive|activating|deactivating)",
    "action": "drop",
}
"""A unit has a series for each state; two of them tell enough."""
_NOTHING = {"source_labels": ["__name__"], "regex": ".+", "action": "drop"}
_BACKUP_TIMER = unit_path(backup.TIMER)


@dataclass(frozen=True, slots=True)
class Own:
    """For the script: the metrics' file, where certificates are, and the journal that has the drills."""

    target: PurePosixPath
    journal: str | None
    folder: PurePosixPath = paths.KUBERNETES
    backup_timer: PurePosixPath = _BACKUP_TIMER


def metrics(site: Site) -> list[Step]:
    """What reports the host's metrics.

    Healthy when http://127.0.0.1:8429/targets on the host has no target that is down.
    """
    folder = PurePosixPath(site.cluster.settings.backup.metrics)
    told = folder / "kbootstrap-host.prom"
    own = Own(told, HOST_JOURNAL if site.host.is_control_plane else None)
    exporter, teller, agent = _exporter(site, folder), _teller(site, told), _agent(site)
    return [
        *VMAGENT.deliver(site),
        VMAGENT.use(site),
        Directory(CONFIG.parent),
        Directory(UNSENT),
        File(CONFIG, yaml_file(_config(site))),
        File(OWN_SCRIPT, render("monitoring/host-metrics.sh.j2", own), 0o755),
        exporter.file(EXPORTER_UNIT),
        Unit(EXPORTER_UNIT, (unit_path(EXPORTER_UNIT),)),
        teller.file(OWN_UNIT),
        Unit(OWN_UNIT, (unit_path(OWN_UNIT), OWN_SCRIPT)),
        agent.file(AGENT_UNIT),
        Unit(AGENT_UNIT, (unit_path(AGENT_UNIT), *VMAGENT.inputs(site), CONFIG, CERTIFICATE, paths.CA_CERTIFICATE)),
    ]


def _exporter(site: Site, folder: PurePosixPath) -> Service:
    """It sees the host's own mounts, so nothing of it is hidden from it."""
    return Service(
        description="metrics of the host",
        documentation="https://github.com/prometheus/node_exporter",
        command=(
            "/usr/bin/prometheus-node-exporter",
            f"--web.listen-address=127.0.0.1:{EXPORTER_PORT}",
            f"--collector.textfile.directory={folder}",
            "--collector.netdev.address-info",  # tells who holds a virtual IP
            "--collector.systemd",
            "--collector.systemd.unit-include=.+[.]service",
        ),
        limit_nofile=site.cluster.settings.systemd.limit_nofile,
        options={"User": EXPORTER_USER, "CapabilityBoundingSet": "", "NoNewPrivileges": "yes"},
    )


def _teller(site: Site, target: PurePosixPath) -> Service:
    return Service(
        description="metrics of certificates and drills",
        documentation="https://github.com/prometheus/node_exporter#textfile-collector",
        command=(str(OWN_SCRIPT),),
        limit_nofile=site.cluster.settings.systemd.limit_nofile,
        after_stop=(f"/bin/rm -f {unit_word(str(target))}",),
        options=NETWORKING,
    )


def _agent(site: Site) -> Service:
    arguments = flags(
        {
            "promscrape.config": CONFIG,
            "promscrape.maxScrapeSize": "64MB",
            "httpListenAddr": f"127.0.0.1:{AGENT_PORT}",
            "remoteWrite.url": tuple(
                address(site, f"{path}/api/v1/write") for path in gatherers(site.cluster, ADDON, GATHERING_PORT)
            ),
            "remoteWrite.tlsCAFile": paths.CA_CERTIFICATE,
            "remoteWrite.tlsCertFile": CERTIFICATE,
            "remoteWrite.tlsKeyFile": KEY,
            "remoteWrite.flushInterval": "5s",
            # Both default to a minute, in which a live host would count as silent.
            "remoteWrite.sendTimeout": "15s",
            "remoteWrite.retryMaxInterval": "5s",
            "remoteWrite.tmpDataPath": UNSENT,
            "remoteWrite.maxDiskUsagePerURL": "540MB",  # the least that vmagent takes
        },
        {},
    )
    return Service(
        description="agent that sends metrics to the cluster",
        documentation="https://docs.victoriametrics.com/victoriametrics/vmagent/",
        command=(str(VMAGENT.program()), *arguments),
        limit_nofile=site.cluster.settings.systemd.limit_nofile,
        options={**CONFINED, "ReadWritePaths": str(UNSENT)},
    )


def _config(site: Site) -> Mapping[str, Any]:
    seconds = getattr(settings_of(site.cluster.settings.addons, ADDON), "interval_seconds")  # noqa: B009 - from data
    return {"global": {"scrape_interval": f"{seconds}s"}, "scrape_configs": list(_jobs(site))}


def _jobs(site: Site) -> Iterator[Mapping[str, Any]]:
    """What there is to ask on the host, each by the name that dashboards know it by."""
    host, name = site.host, site.host.name
    yield _job("node", name, f"127.0.0.1:{EXPORTER_PORT}", _NO_IDLE_STATES)
    # Only its `up` series is kept: the alert HostSilent must not wait for the scrape interval.
    heartbeat = _job("heartbeat", name, f"127.0.0.1:{EXPORTER_PORT}", _NOTHING)
    yield {**heartbeat, "scrape_interval": "5s", "params": {"collect[]": ["time"]}}
    if host.is_etcd:
        yield _job("etcd", name, f"127.0.0.1:{etcd.METRICS_PORT}")
    if host.is_control_plane:
        yield _secure(_job("kube-apiserver", name, own_apiserver(site), _NO_DISTRIBUTIONS))
        for daemon, port in (("kube-controller-manager", 10257), ("kube-scheduler", 10259)):
            # Their certificates are made anew at each start and signed by nobody; only this host is asked.
            yield _secure(_job(daemon, name, f"127.0.0.1:{port}", _NO_DISTRIBUTIONS), verified=False)
    if host.is_node:
        yield _job("kube-proxy", name, "127.0.0.1:10249", _NO_DISTRIBUTIONS)
        kubelet = f"{host.address}:{KUBELET_PORT}"
        yield _secure(_job("kubelet", name, kubelet, _NO_DISTRIBUTIONS))
        yield {**_secure(_job("cadvisor", name, kubelet, *_OF_PODS)), "metrics_path": "/metrics/cadvisor"}


_OF_PODS = (
    {
        "source_labels": ["__name__"],
        "regex": "container_(cpu_usage_seconds_total|cpu_cfs_(throttled_)?periods_total|memory_working_set_bytes"
        "|oom_events_total|network_(receive|transmit)_bytes_total)",
        "action": "keep",
    },
    {"source_labels": ["pod"], "regex": "", "action": "drop"},
    # The sum over a pod's containers, beside the containers.
    {"source_labels": ["__name__", "container"], "regex": "container_(cpu|memory|oom)_.+;", "action": "drop"},
    {"regex": "id|image|name", "action": "labeldrop"},
)
"""What cAdvisor says of each container, without what it says of the slices above them."""


def _job(name: str, host: str, target: str, *relabelled: Mapping[str, Any]) -> Mapping[str, Any]:
    return {
        "job_name": name,
        "static_configs": [{"targets": [target], "labels": {"instance": host}}],
        "metric_relabel_configs": [dict(one) for one in relabelled],  # the same one would be an alias in YAML
    }


def _secure(job: Mapping[str, Any], *, verified: bool = True) -> Mapping[str, Any]:
    trust = {"ca_file": str(paths.CA_CERTIFICATE)} if verified else {"insecure_skip_verify": True}
    return {**job, "scheme": "https", "tls_config": {"cert_file": str(CERTIFICATE), "key_file": str(KEY), **trust}}
