"""`patch`: its phases, the updates of hosts without sources, and what `status` says of updates."""

import io
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.cli.commands.status import show_status
from kbootstrap.cli.terminal.output import Output
from kbootstrap.distros.debian import DEBIAN
from kbootstrap.errors import PreflightFailed
from kbootstrap.events import Event, Note
from kbootstrap.facts.system.updates import Update, Updates
from kbootstrap.operations.upgrade import patch, updates
from kbootstrap.operations.upgrade.reboot import rolling_playbook
from kbootstrap.planning.artifacts import with_artifact_settings
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.steps.package import InstallUpdates
from kbootstrap.steps.reboot import RebootIfNeeded
from kbootstrap.transport.connection import Result
from tests.support.local_host import LocalConnection
from tests.support.rollouts import ctx
from tests.support.status.basic import amended, status
from tests.support.updated_host import Host

CLUSTER = ctx(3, 2)
FIX = Update("some", "all", "1", "2", security=True)


@pytest.mark.parametrize("reboot", [True, False])
def test_patch_has_the_guards_and_gates_of_reboot(reboot: bool) -> None:
    work: Any = patch.Patch(reboot=reboot)
    for own, theirs in zip(rolling_playbook("patch").phases, builtin_playbook("reboot").phases, strict=True):
        assert (own.guards, own.gates, own.checks) == (theirs.guards, theirs.gates, theirs.checks)
        assert "reboot" not in own.components
        steps = work._steps(
            {"w1": Updates((FIX,))}, own, SimpleNamespace(cluster=CLUSTER, host=CLUSTER.host("w1"), distro=DEBIAN)
        )
        wanted = [
            InstallUpdates(Updates((FIX,))),
            patch._RESTART_AGENT_IF_NEEDED,
            *([RebootIfNeeded(updating=True)] if reboot else []),
        ]
        assert steps == (wanted if "reboot" in theirs.components else [patch._RESTART_AGENT] * (own.phase == "returns"))


class AirGapped(LocalConnection):
    """A host without package sources."""

    def __init__(self, system: Host) -> None:
        super().__init__("w1")
        self.system = system

    def run_script(self, script: str, **_options: Any) -> Result:
        done = self.system.run(self.system.confined(script))
        return Result(self.name, "sh", done.returncode, done.stdout.encode(), done.stderr.encode(), 0.0)

    def put_file(self, source: str, path: str, **_options: Any) -> None:
        Path(f"{self.system.root}{path}").write_bytes(Path(source).read_bytes())


@pytest.mark.slow
def test_an_air_gapped_host_gets_updates_from_a_bundle(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    system, cache = Host(tmp_path / "host"), Cache(tmp_path / "cache")
    system.add(system.package("some"), system.package("pinned"))
    system.output("apt-mark hold pinned")
    system.publish("old", system.package("some", version=2), system.package("pinned", version=2))
    (system.root / "etc/apt/sources.list.d/old.list").unlink()
    loaded = cache.root / "bundles/one/packages/old"
    loaded.parent.mkdir(parents=True)
    (system.root / "repository").rename(loaded)
    (loaded / "dists/old/main/binary-amd64/Packages").rename(loaded / "Packages")
    identity = SimpleNamespace(os="debian", os_like=(), codename="old", arch="x86_64", has_package_sources=False)
    monkeypatch.setattr(updates, "read_facts", lambda _host, facts: dict.fromkeys(facts, identity))
    monkeypatch.setattr(updates, "default_cache", lambda: cache)
    events: list[Event] = []
    finder = updates.UpdateFinder(with_artifact_settings(CLUSTER, source="cache"), events.append, False, False)
    hosts = {"w1": AirGapped(system)}

    [found] = finder.find(hosts).values()
    finder.download(hosts, {"w1": found})
    assert found == Updates((replace(FIX, security=False),), held=("pinned",))
    assert any("not updated on w1" in event.text for event in events if isinstance(event, Note))
    change: Any = InstallUpdates(found).diff(None, set())  # type: ignore[arg-type]
    system.output(change.script)
    assert finder.find(hosts) == {"w1": Updates(held=("pinned",))}
    with pytest.raises(PreflightFailed, match="security updates"):
        replace(finder, security_only=True).find(hosts)


@pytest.mark.parametrize(
    ("found", "lines"),
    [
        (Updates(list_age=2 * 86400), ["no security updates: w1 (as of 2 d"]),
        (Updates((FIX,), ("pinned",), list_age=60), ["security updates (`kbootstrap patch`): w1 (1)", "held back"]),
        (Updates(list_age=12 * 86400), ["old package lists (`kbootstrap patch --dry-run`): w1 (12 d"]),
        (Updates(error="no package lists"), ["? no package lists"]),
        (Updates(interrupted=True, error="Reading\nE: Broken packages"), ["unfinished", "? E: Broken packages"]),
    ],
)
def test_status_says_what_is_pending_or_unknown(found: Updates, lines: Sequence[str]) -> None:
    text = io.StringIO()
    hosts = {"updates": {"w1": found}, "reboot_reasons": {"cp1": ("new kernel",)}}
    show_status(amended(status(), hosts=hosts), Output(text))
    shown = " ".join(text.getvalue().split())
    assert all(line in shown for line in lines), shown
    assert "reboot needed (`kbootstrap patch`, or `reboot --only-needed`): cp1" in shown
    assert ("no security updates" in shown) == (found == Updates(list_age=2 * 86400))
