"""An etcd host with `etcd-backup`, and shell fakes of etcd, age and rclone."""

import json
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from kbootstrap.agent.backup.config import Config
from kbootstrap.agent.batch import BUSY_EXIT_CODE
from kbootstrap.model.cluster import Cluster, Host, Role
from kbootstrap.model.reference.topologies import EXAMPLE_VERSION
from kbootstrap.model.sections.backup import Backup
from kbootstrap.model.sections.settings import Settings
from kbootstrap.model.versions import Version
from tests.support.agent_servers import install
from tests.support.e2e.releases import RELEASES, export_release, released_template

ETCDCTL = """#!/bin/bash
# Members are directories; their hashes and faults are files in them.
member=$WORLD/${ETCDCTL_ENDPOINTS:-cp1}
if [[ -e $member/down ]]; then echo '{"level":"warn"}' >&2; echo 'Error: context deadline exceeded' >&2; exit 1; fi
revision=$(cat "$WORLD/revision")
[[ ! -e $WORLD/compacted ]] || revision=99
case "$*" in
  *"endpoint status"*)
    echo '[{"Status":{"header":{"cluster_id":14841639068965178418,"member_id":10276657743932975437,'\
'"revision":'$revision'},'\
'"version":"3.6.16","dbSize":4096,"leader":'$(cat "$member/leader")',"raftIndex":1}}]' ;;
  *"endpoint hashkv"*--rev=$revision*)
    echo "[{\\"HashKV\\":{\\"hash\\":$(cat "$member/hash"),\\"compact_revision\\":$(cat "$member/compaction")}}]" ;;
  *"endpoint hashkv"*) echo 'Error: etcdserver: mvcc: required revision has been compacted' >&2; exit 1 ;;
  *"snapshot save"*)
    [[ ! -e $WORLD/full ]] || { echo 'Error: no space left on device' >&2; exit 1; }
    [[ ! -e $WORLD/slow ]] || sleep 30
    { echo "a database"; cat "$WORLD"/{history,secrets} 2>/dev/null || :; } >"${!#}" ;;
  *" get health "*)
    [[ ! -e $WORLD/no-quorum ]] || { echo 'Error: context deadline exceeded' >&2; exit 1; }
    [[ ! -e $WORLD/counts ]] || echo $((revision + 1)) >"$WORLD/revision"
    touch "$WORLD/counts"; echo '{}' ;;
  *" get "*) cat "$WORLD/secrets" ;;
esac
"""
ETCDUTL = """#!/bin/bash
[[ ! -e $WORLD/corrupt ]] || { echo 'Error: snapshot file integrity check failed' >&2; exit 1; }
echo '{"hash":2772609298,"revision":'$(cat "$WORLD/revision")',"totalKey":7,"totalSize":4096}'
"""
AGE = """#!/bin/bash
while (($# > 1)); do [[ $1 != --output ]] || out=$2; shift; done
(echo age-encryption.org/v1; cat) >"$out"
"""
RCLONE = """#!/bin/bash
# A remote is a directory of its name; `fault-NAME` says what goes wrong there.
echo "$RCLONE_BWLIMIT" >>"$WORLD/limits"
command=$1; shift
args=()
while (($#)); do
  case $1 in
    --include | --format | --separator | --files-from) declare "${1//-/_}=$2"; shift ;;
    --*) ;;
    *) args+=("$1") ;;
  esac
  shift
done
for i in "${!args[@]}"; do
  if [[ ${args[i]} == *:* ]]; then
    name=${args[i]%%:*}
    if [[ -e $WORLD/fault-$name ]]; then
      printf '2026/11/21 07:00:00 ERROR : x: %s\\n\\tstatus code: 4xx\\n' "$(cat "$WORLD/fault-$name")" >&2
      exit 1
    fi
    args[i]=$WORLD/remote-$name/${args[i]#*:}
  fi
done
set -- "${args[@]}"
shopt -s nullglob dotglob
case $command in
  backend) echo '{"Features": {"BucketBased": false}}' ;;
  copyto) mkdir -p "${2%/*}" && cp "$1" "$2" && { [[ ! -e $WORLD/flips ]] || echo x >>"$2"; } ;;
  hashsum) [[ ! -e $WORLD/resets ]] || { echo 'connection reset by peer' >&2; exit 1; }; sha256sum "$2" ;;
  sync)
    [[ -d $1 ]] || exit 3
    for file in "$2"/${__include#/}; do [[ -e $1/${file##*/} ]] || rm "$file"; done
    for file in "$1"/${__include#/}; do cp "$file" "$2"; done ;;
  lsf)
    [[ -d $1 ]] || exit 3
    if [[ -n $__files_from ]]; then
      while read -r file; do [[ ! -e $1/$file ]] || echo "$file $(stat -c %s "$1/$file")"; done; exit
    fi
    for file in "$1"/${__include#/}; do echo "$(stat -c %s "$file") ${file##*/}"; done ;;
  delete) while read -r file; do rm -f "$1/$file"; done ;;
esac
"""


@dataclass(frozen=True, slots=True)
class World:
    """An etcd host and its environment."""

    root: Path
    program: Config
    environment: Mapping[str, str] = field(default_factory=dict)

    @property
    def directory(self) -> Path:
        return self.root / "backups"

    def remote(self, name: str) -> Path:
        return self.root / f"remote-{name}/bucket/demo"

    def write(self) -> World:
        """Install the job."""
        path = self.root / "etcd-backup"
        path.write_text(f'#!/bin/sh\nexec {shlex.join(install(self.root, "backup", self.program))} "$@"\n')
        path.chmod(0o755)
        return self

    def write_release(self, commit: str) -> World:
        """Install the program of a release instead, with the same settings."""
        if commit in RELEASES[RELEASES.index("e959c26c") :]:
            return self._write_agent_of(commit)
        files = {"seen": ".targets", "last": "last.json"} | {
            name: f".{name}" for name in ("lock", "reserve", "running")
        }
        variables = self.program._asdict() | {name: self.directory / file for name, file in files.items()}
        variables |= {"keep": [f"{name}={count}" for name, count in self.program.keep.items()], "servers": {}}
        variables |= {"targets": {name: one["path"] for name, one in self.program.targets.items()}, "bandwidth": "40M"}
        variables |= {"rclone": self.root / "rclone.conf", "retention": self.root / "retention.awk"}
        variables |= {"answer_seconds": 5, "copy_seconds": 60, "stale": 1440, "changes": "changes"}
        variables |= {"folder": self.directory}
        for template, file in (("etcd-backup.sh", "etcd-backup"), ("retention.awk", "retention.awk")):
            text = released_template(commit, f"backup/{template}.j2", variables)
            (self.root / file).write_text(text.replace("/proc/$$/autogroup", "/dev/null"))  # it would starve the test
        return self

    def _write_agent_of(self, commit: str) -> World:
        source = self.root / commit
        source.mkdir()
        export_release(commit, source, "kbootstrap/__init__.py", "kbootstrap/agent")
        released = (source / "kbootstrap/agent/backup/config.py").read_text()
        config = {key: value for key, value in self.program._asdict().items() if f"\n    {key}: " in released}
        (source / "backup.json").write_text(json.dumps({"config": config}))
        command = f"{sys.executable} -S -m kbootstrap.agent backup backup.json"
        (self.root / "etcd-backup").write_text(f'#!/bin/sh\ncd {source} && PYTHONPATH= exec {command} "$@"\n')
        return self

    def configure(self, **changes) -> World:
        return replace(self, program=self.program._replace(**changes)).write()

    def start(self, *arguments: str, stdin: str = "", **more: str) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [self.root / "etcd-backup", *arguments],
            env={**os.environ, **self.environment, **more, "WORLD": str(self.root), "INVOCATION_ID": "test"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        assert process.stdin is not None
        process.stdin.write(stdin)
        process.stdin.close()
        process.stdin = None
        return process

    def run(self, *arguments: str, stdin: str = "", **more: str) -> tuple[int, str, str]:
        process = self.start(*arguments, stdin=stdin, **more)
        out, errors = process.communicate(timeout=60)
        assert "Traceback" not in errors
        if (
            arguments == ("run",)
            and process.returncode != BUSY_EXIT_CODE
            and (self.root / "metrics/etcd-backup.prom").exists()
        ):
            assert self.metrics()["last_run_ok"] == (process.returncode == 0)
        return process.returncode, out, errors

    def made(self) -> str:
        code, out, errors = self.run("run")
        assert code == 0, errors
        return out.splitlines()[-1]

    def backups(self, where: Path | None = None) -> list[str]:
        """The complete backups at a location."""
        place = where or self.directory
        found = [path.name.removesuffix(".tar.age") for path in place.glob("*.tar.age")]
        assert sorted(found) == sorted(path.stem for path in place.glob("*Z-*.json") if path.stem.count(".") == 0)
        assert not list(place.glob(".new*"))
        return sorted(found)

    def last(self) -> dict[str, Any]:
        found: dict[str, Any] = json.loads((self.directory / "last.json").read_text())
        return found

    def metrics(self) -> dict[str, float]:
        """The samples by name, without the common prefix. Fails at a line that node_exporter would reject."""
        lines = (self.root / "metrics/etcd-backup.prom").read_text().splitlines()
        samples = [line for line in lines if not re.fullmatch(r"# TYPE kbootstrap_backup_[a-z_]+ gauge", line)]
        assert all(re.fullmatch(r'kbootstrap_backup_[a-z_]+(\{target="\w+"\})? [0-9.]+', line) for line in samples)
        return {name.removeprefix("kbootstrap_backup_"): float(value) for name, value in map(str.split, samples)}

    def fault(self, name: str, text: str = "") -> Path:
        path = self.root / name
        path.write_text(text)
        return path


def trusting_cluster(signers) -> Cluster:
    """The cluster of the host, with these `backup.signers`."""
    settings = Settings(backup=Backup(signers=tuple(signers)))
    host = Host("cp1", IPv4Address("198.18.0.11"), frozenset({Role.ETCD}))
    return Cluster("demo", Version.parse(EXAMPLE_VERSION), (host,), settings)


def target(root, path, timeout=60):
    settings = {"append_only": False, "bandwidth": "40M", "server": (), "known_hosts": ""}
    return {"path": path, "rclone": f"{root}/rclone.conf", "timeout": timeout, **settings}


def make_world(tmp_path: Path) -> World:
    """Create a host in a cluster with three members and two backup targets."""
    bin_ = tmp_path / "bin"
    bin_.mkdir()
    for name, text in {"etcdctl": ETCDCTL, "etcdutl": ETCDUTL, "age": AGE, "rclone": RCLONE}.items():
        (bin_ / name).write_text(text)
        (bin_ / name).chmod(0o755)
    for name in ("logger", "renice", "ionice"):  # a low priority would starve the tests
        (bin_ / name).symlink_to("/bin/true")
    for member in ("cp1", "cp2", "cp3"):
        (tmp_path / member).mkdir()
        (tmp_path / member / "hash").write_text("3628877040")
        (tmp_path / member / "compaction").write_text("7")
        (tmp_path / member / "leader").write_text("10276657743932975437")
    for name in ("inventory.yml", "recipients", "rclone.conf"):
        (tmp_path / name).write_text(f"{name}\n")
    (tmp_path / "revision").write_text("42")  # each further backup has the next
    (tmp_path / "metrics").mkdir()
    files = {"metrics": "metrics", "directory": "backups", "etcdctl": "bin/etcdctl", "etcdutl": "bin/etcdutl"}
    files |= {"recipients": "recipients", "inventory": "inventory.yml", "identity": "identity.json"}
    files |= {"key_digests": "keys.sha256", "sealed_digest": "keys.tar.sha256"}
    files |= {"encryption": "encryption.yaml", "running_encryption": "running.yaml"}
    program = Config(
        cluster="demo",
        host="cp1",
        kubernetes=EXAMPLE_VERSION,
        keep={"last": 2},
        keys=(str(tmp_path / "inventory.yml")[1:], "not/there"),
        upload="all",
        members={name: name for name in ("cp1", "cp2", "cp3")},
        changes_hours=48,
        changes_bytes=2**30,
        search_path="",
        targets={name: target(tmp_path, f"{name}:bucket/demo") for name in ("offsite", "vault")},
        **{key: str(tmp_path / name) for key, name in files.items()},
        spare=1,
        wait_seconds=20,
    )
    return World(tmp_path, program, {"PATH": f"{bin_}:{os.environ['PATH']}"}).write()
