"""Segments of etcd's changes in a backup directory."""

import json
from datetime import UTC, datetime, timedelta

from kbootstrap.agent.storage.names import DAMAGED
from kbootstrap.backups.archives.sources import DirectoryPath
from kbootstrap.facts.installed.backups import Location
from kbootstrap.facts.installed.changes import parse_segment

OWN, OTHER = "02e2cad7-be3b-42c2-ae44-0e16c65e0d90", "77777777-be3b-42c2-ae44-0e16c65e0d90"
STEP, STEPS = timedelta(minutes=20), 300


class History:
    """A directory of backups from the last 100 hours. Ten revisions are written in each step."""

    def __init__(self, directory, uid=OWN):
        self.directory, self.uid, self.etcd, self.basis, self.offset = directory, uid, "1e5", "0e1", 0
        self.start = datetime.now(UTC).replace(microsecond=0) - STEPS * STEP
        (directory / "changes").mkdir(parents=True, exist_ok=True)

    def revision(self, step):
        return self.offset + round(10 * step)

    def segment(self, since, until, host="cp1"):
        times = "-".join(f"{(self.start + step * STEP).timestamp():.0f}000" for step in (since, until))
        tags = f"_{self.uid[:8]}_{self.basis}" if self.uid else ""
        name = f"{times}-{self.revision(since)}-{self.revision(until)}-{'0' * 16}-{self.etcd}-{host}{tags}.gz.age"
        (self.directory / "changes" / name).touch()
        return name

    def snapshot(self, step, content="x", **more):
        made = self.start + step * STEP
        name = f"demo-{made:%Y%m%dT%H%M%SZ}-cp1"
        record = {"made": made.isoformat(), "revision": self.revision(step), "host": "cp1", "keys": 1, "db_bytes": 1}
        record |= {"cluster_uid": self.uid, "basis": self.basis} if self.uid else {}
        (self.directory / f"{name}.tar.age").write_text(content)
        (self.directory / f"{name}.json").write_text(
            json.dumps({**record, "cluster_id": self.etcd, "file": {"bytes": 1}, **more}, indent=1)
        )
        return name

    def live(self, chance):
        """Write a history with new keys, restores, gaps, takeovers, damage, and snapshots that do not count."""
        host, since = "cp1", 0
        for step in range(1, STEPS):
            name, since = self.segment(since, step, host), step
            if chance.random() < 0.25:
                flaw = chance.choice([{}] * 6 + [{"content": ""}, {"problem": "bad keys"}, {"basis": "dead"}])
                self.snapshot(step - 0.5, base=chance.random() < 0.1, **flaw)
            match chance.randrange(60):
                case 0 | 1:
                    self.basis = f"{step:x}"
                case 2:
                    self.etcd, self.offset = f"{step:x}", self.offset + 10**9
                case 3:
                    since += 0.2
                case 4:
                    (self.directory / f"changes/{name}{DAMAGED}").touch()
                case 5 | 6 | 7 | 8:
                    host, since = chance.choice(sorted({"cp1", "cp2", "cp-3"} - {host})), step - 0.7

    def files(self):
        return {file.name: file.stat().st_size for file in self.directory.rglob("*") if file.is_file()}

    def copies(self):
        return Location(self.files(), dict(DirectoryPath(self.directory).records())).copies()

    def segments(self):
        names = self.files()
        return [one for name in names if name + DAMAGED not in names and (one := parse_segment(name))]
