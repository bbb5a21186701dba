"""An etcd host with `etcd-backup`, and shell fakes of etcd, age and rclone."""

import json
import os
import re
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Any

from kbootstrap.components.control_plane.backup import BUSY_EXIT_CODE, BackupScript
from kbootstrap.facts.installed.moments import moments_program
from kbootstrap.model.reference.topologies import EXAMPLE_VERSION
from kbootstrap.render.renderer import render

ETCDCTL = """#!/bin/bash
# Members are directories; their hashes and faults are files in them.
member=$WORLD/${ETCDCTL_ENDPOINTS:-cp1}
if [[ -e $member/down ]]; then echo '{"level":"warn"}' >&2; echo 'Error: context deadline exceeded' >&2; exit 1; fi
revision=42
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
  *" get "*) cat "$WORLD/secrets" ;;
esac
"""
ETCDUTL = """#!/bin/bash
[[ ! -e $WORLD/corrupt ]] || { echo 'Error: snapshot file integrity check failed' >&2; exit 1; }
echo '{"hash":2772609298,"revision":42,"totalKey":7,"totalSize":4096}'
"""
AGE = """#!/bin/bash
while (($# > 1)); do [[ $1 != --output ]] || out=$2; shift; done
(echo age-encryption.org/v1; cat) >"$out"
"""
RCLONE = """#!/bin/bash
# A remote is a directory of its name; `fault-NAME` says what goes wrong there.
while [[ $1 == --* ]]; do
  case $1 in
    --config | --*timeout | --*retries) shift ;;
    --bwlimit) shift && echo "$1" >>"$WORLD/limits" ;;
  esac
  shift
done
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
  cat) [[ ! -e $WORLD/resets ]] || { echo 'connection reset by peer' >&2; exit 1; }; cat "$1" ;;
  sync)
    [[ -d $1 ]] || exit 3
    for file in "$2"/${__include#/}; do [[ -e $1/${file##*/} ]] || rm "$file"; done
    for file in "$1"/${__include#/}; do cp "$file" "$2"; done ;;
  lsf)
    [[ -d $1 ]] || exit 3
    for file in "$1"/${__include#/}; do echo "$(stat -c %s "$file") ${file##*/}"; done ;;
  delete) while read -r file; do rm -f "$1/$file"; done <"$__files_from" ;;
esac
"""


@dataclass(frozen=True, slots=True)
class World:
    """An etcd host and its environment."""

    root: Path
    program: BackupScript
    environment: Mapping[str, str] = field(default_factory=dict)

    @property
    def directory(self) -> Path:
        return self.root / "backups"

    def remote(self, name: str) -> Path:
        return self.root / f"remote-{name}/bucket/demo"

    def write(self) -> "World":
        """The rendered backup script."""
        path = self.root / "etcd-backup"
        path.write_bytes(render("backup/etcd-backup.sh.j2", self.program))
        path.chmod(0o755)
        return self

    def start(self, *arguments: str, stdin: str = "", **more: str) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [self.root / "etcd-backup", *arguments],
            env={**os.environ, **self.environment, **more, "WORLD": str(self.root)},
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
        assert "unbound variable" not in errors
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


def make_world(tmp_path: Path) -> World:
    """Create a host in a cluster with three members and two backup targets."""
    bin_ = tmp_path / "bin"
    bin_.mkdir()
    for name, text in {"etcdctl": ETCDCTL, "etcdutl": ETCDUTL, "age": AGE, "rclone": RCLONE}.items():
        (bin_ / name).write_text(text)
        (bin_ / name).chmod(0o755)
    for name in ("logger", "renice", "ionice", "tee"):  # a low priority would starve the tests
        (bin_ / name).symlink_to("/bin/true")
    for member in ("cp1", "cp2", "cp3"):
        (tmp_path / member).mkdir()
        (tmp_path / member / "hash").write_text("3628877040")
        (tmp_path / member / "compaction").write_text("7")
        (tmp_path / member / "leader").write_text("10276657743932975437")
    for name in ("inventory.yml", "recipients", "rclone.conf"):
        (tmp_path / name).write_text(f"{name}\n")
    (tmp_path / "metrics").mkdir()
    (tmp_path / "retention.awk").write_bytes(moments_program())
    at = PurePosixPath(tmp_path)
    program = BackupScript(
        cluster="demo",
        host="cp1",
        kubernetes=EXAMPLE_VERSION,
        keep=("last=2", "hourly=0", "daily=0", "weekly=0", "monthly=0"),
        keys=(str(at / "inventory.yml")[1:], "not/there"),
        metrics=str(at / "metrics"),
        upload="all",
        bandwidth="40M",
        members={name: name for name in ("cp1", "cp2", "cp3")},
        servers={},
        changes_hours=48,
        targets={"offsite": "offsite:bucket/demo", "vault": "vault:bucket/demo"},
        directory=at / "backups",
        seen=at / "backups/.targets",
        known=at / "backups/.known_hosts",
        lock=at / "backups/.lock",
        reserve=at / "backups/.reserve",
        running=at / "backups/.running",
        last=at / "backups/last.json",
        etcdctl=at / "bin/etcdctl",
        etcdutl=at / "bin/etcdutl",
        recipients=at / "recipients",
        inventory=at / "inventory.yml",
        identity=at / "identity.json",
        rclone=at / "rclone.conf",
        retention=at / "retention.awk",
        key_digests=at / "keys.sha256",
        encryption=at / "encryption.yaml",
        running_encryption=at / "running.yaml",
        spare=1,
        wait_seconds=20,
    )
    return World(tmp_path, program, {"PATH": f"{bin_}:{os.environ['PATH']}"}).write()
