"""The agent's zipapp, and what the components tell its jobs."""

import ast
import io
import sys
from dataclasses import replace
from zipfile import ZipFile

import pytest

from kbootstrap.components.agent import archive, modules_of, sources
from kbootstrap.components.control_plane import authorization, kube_apiserver, kube_controller_manager
from kbootstrap.components.endpoint import fitness, health, keepalived
from kbootstrap.components.monitoring import watchdog
from kbootstrap.model.sections.settings import Settings
from tests.support.golden.contexts import TOPOLOGIES, ctx, slowed

VIP = TOPOLOGIES["vip"]


def with_workers(cluster, count, control_planes=3):
    workers = (replace(VIP.host("w1"), name=f"w{number}") for number in range(count))
    return replace(cluster, hosts=(*cluster.control_planes[:control_planes], *workers))


def test_the_zipapp_depends_only_on_its_source():
    entries = ZipFile(io.BytesIO(archive())).infolist()
    assert {(entry.date_time, entry.compress_type) for entry in entries} == {((1980, 1, 1, 0, 0, 0), 0)}


def test_the_agent_imports_only_the_standard_library_and_modules_that_its_digest_covers():
    for text in sources().values():
        for node in ast.walk(ast.parse(text, feature_version=(3, 9))):
            if isinstance(node, ast.Import):
                assert {alias.name for alias in node.names} <= sys.stdlib_module_names
            elif isinstance(node, ast.ImportFrom) and node.module.partition(".")[0] not in sys.stdlib_module_names:
                assert f"{node.module.removeprefix('kbootstrap.agent.').replace('.', '/')}.py" in sources()


def test_a_job_restarts_only_for_its_own_code():
    jobs = {job: set(modules_of(job)) for job in (name[:-8] for name in sources() if name.endswith("/main.py"))}
    assert set().union(*jobs.values()) == {name for name in sources() if not name.endswith("__init__.py")}
    assert all(name.startswith((job, "storage")) or "/" not in name for job, names in jobs.items() for name in names)


@pytest.mark.parametrize(("workers", "seconds"), [(0, 1), (27, 1), (28, 2), (297, 10), (997, 34)])
def test_many_proxies_check_less_often(workers, seconds):
    assert [health.interval(with_workers(TOPOLOGIES[name], workers)) for name in ("local", "vip")] == [seconds, 1]


@pytest.mark.parametrize(("control_planes", "workers", "peers"), [(1, 4, 0), (2, 0, 0), (3, 0, 2), (3, 9, 7)])
def test_isolation_needs_two_witnesses_and_another_candidate(control_planes, workers, peers):
    config = fitness.config_of(with_workers(VIP, workers, control_planes), VIP.host("cp1"))
    assert len(config.peers) == sum(port.endswith(":10250") for port in config.fallbacks) == peers


@pytest.mark.parametrize(("scale", "factor"), [(4, 4), (0.1, 1)])
def test_scaling_only_lengthens_timeouts(scale, factor):
    steps = keepalived.keepalived(ctx(slowed(TOPOLOGIES["lvs-dr"], scale), "lb1"))
    text = b"".join(getattr(step, "content", b"") for step in steps)
    for line in (b"rttime %d00000\n", b"connect_timeout %d\n", b'"scale": %d'):
        assert line % factor in text


def test_the_webhook_is_watched_without_its_apiserver():
    assert watchdog.config_of(VIP, VIP.host("cp1")).units[authorization.UNIT] == "http://127.0.0.1:6447"


@pytest.mark.parametrize(("port", "capability"), [(443, b"CAP_NET_BIND_SERVICE"), (6443, b"")])
def test_the_apiserver_may_bind_a_low_port(port, capability):
    cluster = replace(VIP, settings=Settings.model_validate({"endpoint": {"port": port}}))
    [unit] = (
        step
        for step in kube_apiserver.kube_apiserver(ctx(cluster, "cp1"))
        if f"--secure-port={port}" in getattr(step, "command", ())
    )
    assert b"CapabilityBoundingSet=%s\n" % capability in unit.content


@pytest.mark.parametrize(("workers", "address"), [(1, str(VIP.settings.endpoint.vip)), (0, "127.0.0.1")])
def test_the_controller_manager_shares_the_workers_path(workers, address):
    steps = kube_controller_manager.kube_controller_manager(ctx(with_workers(VIP, workers), "cp1"))
    assert [f"{address}:6443" in step.server_url for step in steps if hasattr(step, "server_url")] == [True]
