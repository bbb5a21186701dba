"""Fixtures for temporary labs and a cluster that several modules share, and diagnostics after a failure."""

import os
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.errors import KbootstrapError
from kbootstrap.lab.spec import LabSpec, standard
from tests.support.e2e import foreign
from tests.support.e2e.continuous import Continuous, continuous_cluster
from tests.support.e2e.journey import DRILL_SETTINGS, Journey
from tests.support.e2e.kubeadm import HighlyAvailable
from tests.support.e2e.labs import DRILLS_SUBNET, PREFIX, REPAIRS_SUBNET, Shared, TestbedFactory, ordinary_hosts
from tests.support.e2e.observe import footprint
from tests.support.e2e.testbed import DEFAULT_TIMEOUTS, Testbed
from tests.support.e2e.variants import not_drawn
from tests.support.e2e.waiting import wait_until

TESTBEDS = pytest.StashKey[list[Testbed]]()
NOTES = pytest.StashKey[list[str]]()
NOTE = "note"

_WHAT_FAILED = """\
for u in $(systemctl list-units --failed --plain --no-legend | awk '{print $1}'); do
  echo "$u failed"; journalctl --no-pager --output=cat --unit=$u --lines=25
done
journalctl --no-pager --output=short-precise -u kube-endpoint-watch -u 'kube-endpoint-[fk]*' --lines=25
ls /usr/local/bin/kubectl >/dev/null 2>&1 || exit 0
PATH=/usr/local/bin:$PATH
timeout 10 kubectl get nodes,pods --all-namespaces --output=wide 2>&1 | grep -v ' Ready .*v1\\|1/1 .*Running'
ready='{range .items[*]}{.metadata.name} {.status.conditions[-1:]}{"\\n"}{end}'
timeout 10 kubectl get nodes --output=jsonpath="$ready" | grep -v '"status":"True"'
journalctl --no-pager --unit=kubelet --lines=300 | grep 'kubelet\\[[0-9]*\\]: [EW]' | cut -c1-300 | tail -n 8"""
"""Script that prints diagnostics for a host, and for the cluster as seen from it."""


SHARED = pytest.StashKey[Shared]()


def pytest_configure(config: pytest.Config) -> None:
    config.stash[TESTBEDS] = []
    config.stash[NOTES] = []


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if seed := os.environ.get("SEED"):
        left_out = not_drawn(items, seed)
        config.hook.pytest_deselected(items=left_out)
        items[:] = [item for item in items if item not in left_out]
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(pytest.mark.lab)
            item.add_marker(pytest.mark.skipif(os.geteuid() != 0, reason="a lab needs root"))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the phase timings of each `up`."""
    for reports in terminalreporter.stats.values():
        for name, note in (noted for report in reports for noted in getattr(report, "user_properties", ())):
            if name == NOTE:
                terminalreporter.write_line(note)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Iterator[None]:
    report: pytest.TestReport = yield  # type: ignore[assignment]
    notes = item.config.stash[NOTES]
    report.user_properties = [(NOTE, note) for note in notes]  # they reach the process that prints the summary
    notes.clear()
    if report.failed and report.when != "teardown":
        for testbed in item.config.stash[TESTBEDS]:
            report.sections.append((f"hosts of {testbed.spec.name}", _what_failed(testbed)))
    return report  # type: ignore[return-value]


def _what_failed(testbed: Testbed) -> str:
    lines = []
    with suppress(KbootstrapError):
        testbed = replace(testbed, spec=testbed.lab.spec)  # a test may have added hosts
        for host in testbed.lab.status():
            output = testbed.ssh(host.name, _WHAT_FAILED, check=False) if host.ssh else "off, or does not answer"
            lines.append(f"--- {host.name}\n{output}")
    return "\n".join(lines)


@pytest.fixture(scope="session", autouse=True)
def _nothing_stays_behind(request: pytest.FixtureRequest) -> Iterator[None]:
    """Check that no lab leaves anything on this machine."""
    yield
    left = [line for testbed in request.config.stash[TESTBEDS] for line in footprint(testbed.spec.name)]
    assert not left, "\n".join(left)


@pytest.fixture(scope="session")
def new_testbed(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> TestbedFactory:
    """Defines a testbed without creating its hosts. Removes any existing lab of the same name."""
    known = request.config.stash[TESTBEDS]

    def describe(spec: LabSpec, settings: dict[str, Any] | None = None, **environment: str) -> Testbed:
        directory = tmp_path_factory.mktemp(spec.name)
        testbed = Testbed(spec, directory, settings or {}, environment, note=_noting(request.config))
        testbed.lab.down()
        known[:] = [*(other for other in known if other.spec.name != spec.name), testbed]
        return testbed

    return describe


def _noting(config: pytest.Config) -> Callable[[str], None]:
    def note(text: str) -> None:
        test = os.environ.get("PYTEST_CURRENT_TEST", "").partition("::")[2].rpartition(" ")[0]
        config.stash[NOTES].append(f"{test}: {text}")

    return note


@pytest.fixture(scope="module")
def testbeds(request: pytest.FixtureRequest, new_testbed: TestbedFactory, journey: Journey) -> Iterator[TestbedFactory]:
    """Creates booted testbeds for one module. Shared clusters are removed first, to free the CPUs."""
    made: list[Testbed] = []
    journey.end()
    if SHARED in request.config.stash:
        request.config.stash[SHARED].remove()

    def make(spec: LabSpec, settings: dict[str, Any] | None = None, **environment: str) -> Testbed:
        made.append(new_testbed(spec, settings, **environment))
        made[-1].boot()
        return made[-1]

    yield make
    for testbed in made:
        testbed.lab.down()


@pytest.fixture(scope="session")
def shared_cluster(request: pytest.FixtureRequest, new_testbed: TestbedFactory, journey: Journey) -> Iterator[Shared]:
    journey.end()
    cluster = Shared(new_testbed(*ordinary_hosts(f"{PREFIX}ha", IPv4Network("198.18.40.0/24")), DEPLOY_SUDO="deploy"))
    request.config.stash[SHARED] = cluster
    yield cluster
    cluster.remove()


@pytest.fixture
def shared(shared_cluster: Shared) -> Testbed:
    """The testbed of the shared cluster, which is up."""
    shared_cluster.make()
    return shared_cluster.testbed


@pytest.fixture(scope="session")
def continuous(new_testbed: TestbedFactory) -> Iterator[Continuous]:
    """A cluster of three control planes and two workers, with continuous backups and the add-on local-path."""
    with continuous_cluster(
        new_testbed(standard(name=f"{PREFIX}pitr", subnet=IPv4Network("198.18.139.0/24")))
    ) as found:
        wait_until(lambda: found.has(0), seconds=120, what="the first snapshot and changes are in the object store")
        yield found


@pytest.fixture(scope="session")
def plain(new_testbed: TestbedFactory) -> Iterator[Testbed]:
    """A cluster of three control planes and two workers, with default settings."""
    testbed = new_testbed(standard(name=f"{PREFIX}plain", subnet=IPv4Network("198.18.150.0/24")), DEFAULT_TIMEOUTS)
    try:
        testbed.boot()
        testbed.run("up").expect()
        yield testbed
    finally:
        testbed.lab.down()


@pytest.fixture(scope="session")
def journey(request: pytest.FixtureRequest, new_testbed: TestbedFactory) -> Iterator[Journey]:
    running = Journey(new_testbed, lambda: request.session.testsfailed)
    yield running
    running.end()


@pytest.fixture(scope="module")
def hosts_journey(journey: Journey) -> Iterator[Testbed]:
    """The cluster of the journey `hosts`, on five differently configured hosts."""
    spec, settings = ordinary_hosts(f"{PREFIX}hosts", IPv4Network("198.18.60.0/24"))
    settings["etcd"] = {"extra_args": {"compact-hash-check-time": "5s"}}
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DEPLOY_SUDO", "deploy")  # probes connect from this process
        with journey.part(spec, settings) as testbed:
            yield testbed


@pytest.fixture(scope="module")
def keys_journey(journey: Journey) -> Iterator[Testbed]:
    """The cluster of the journey `keys`, on five hosts, of which cp2 is reached through sudo."""
    spec = standard(name=f"{PREFIX}keys", subnet=IPv4Network("198.18.102.0/24"))
    spec.hosts["cp2"] = spec.hosts["cp2"].model_copy(update={"login": "admin"})
    with journey.part(spec, {}) as testbed:
        yield testbed


@pytest.fixture(scope="module")
def repairs_journey(journey: Journey) -> Iterator[Testbed]:
    """The cluster of the journey `repairs`, on five hosts, with continuous backups."""
    spec = standard(name=f"{PREFIX}repairs", subnet=REPAIRS_SUBNET)
    with journey.part(spec, {"backup": {"continuous": True}}) as testbed:
        yield testbed


@pytest.fixture(scope="module")
def drills_journey(journey: Journey) -> Iterator[Testbed]:
    """The cluster of the journey `drills`, on five hosts, with the unscaled fast failover timing."""
    with journey.part(standard(name=f"{PREFIX}drills", subnet=DRILLS_SUBNET), DRILL_SETTINGS) as testbed:
        yield testbed


@pytest.fixture(scope="module")
def addons_journey(journey: Journey) -> Iterator[Testbed]:
    """The cluster of the journey `addons`, on five hosts."""
    with journey.part(standard(name=f"{PREFIX}addons", subnet=IPv4Network("198.18.170.0/24")), {}) as testbed:
        yield testbed


@pytest.fixture(scope="module")
def kubeadm_journey(journey: Journey) -> Iterator[Testbed]:
    """The cluster of the journey `kubeadm`, as kubeadm's HA guide builds it, with a discovered inventory."""
    spec = standard(name=f"{PREFIX}kubeadm", subnet=IPv4Network("198.18.193.0/24"))
    with journey.part(
        spec, {}, lambda testbed, _: foreign.install(HighlyAvailable(testbed)), foreign.require_intact
    ) as testbed:
        yield testbed
