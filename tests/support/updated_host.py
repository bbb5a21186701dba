"""A host with pending updates."""

from pathlib import Path

from kbootstrap.distros.debian import DEBIAN, LISTS, REFRESHED, UPDATES
from kbootstrap.distros.distro import UPDATE_LOG
from kbootstrap.distros.facts import PendingUpdates
from kbootstrap.facts.system.updates import Updates, parse_updates
from tests.support.dpkg_world import PRELUDE, PackageWorld


class Host(PackageWorld):
    """A system on which the scripts of `patch` run."""

    def confined(self, script: str) -> str:
        for path in (LISTS, REFRESHED.rpartition("/")[0], UPDATES, UPDATE_LOG.rpartition("/")[0], "/boot"):
            script = script.replace(path, f"{self.root}{path}")
        return PRELUDE + script

    def output(self, script: str) -> str:
        done = self.run(self.confined(script))
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def add(self, *files: Path) -> None:
        self.output(f"dpkg --install {' '.join(map(str, files))}")

    def find(self, *, security_only: bool = False, dry_run: bool = False) -> Updates:
        return parse_updates(self.output(DEBIAN.find_updates_script(security_only=security_only, dry_run=dry_run)))

    def download(self, updates: Updates) -> None:
        self.output(DEBIAN.clear_updates + (DEBIAN.download_script(updates.packages) if updates.packages else ""))

    def patch(self) -> str:
        self.download(self.find())
        return self.output(DEBIAN.require_space_script(()) + DEBIAN.install_updates_script(Updates()))

    def status(self) -> Updates:
        return parse_updates(self.output(f"set +eu\n{PendingUpdates().command}"))

    def files(self) -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in self.root.rglob("*") if path.is_file()}
