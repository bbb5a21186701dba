"""A node on this machine that runs the volume backup script."""

import json
import os
import shutil
import subprocess
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.backups.archives.finding import BackupSelection
from kbootstrap.backups.volumes import runs
from kbootstrap.backups.volumes.restore import VolumeRestore, plan_volume_restores, restore_volumes
from kbootstrap.components.cluster import volume_backup
from kbootstrap.components.etcd.backup import rclone_config
from kbootstrap.engine.lock import new_owner
from kbootstrap.events import ignore
from kbootstrap.facts.installed.volume_backups import LastVolumeRun, VolumeRun
from kbootstrap.hosts.identity import ClusterIdentity
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.backup import Backup
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.kubeconfig import kubeconfig_text
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.planning.artifacts import release_of
from kbootstrap.records.request import Kind, Request
from kbootstrap.transport.connection import Result
from tests.support.agent_servers import CA, api_server, install
from tests.support.golden import contexts

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not all(map(shutil.which, ("rclone", "age", "jq"))), reason="rclone, age or jq is missing"),
    pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root"),
]

UID = "11111111-1111-4111-8111-111111111111"
RUNTIME = """#!/bin/bash
# crictl and kubectl: records which container a command is for, and runs it in this directory.
cd "${0%/*}"
case $* in
  *" ps "*) echo "${4##*=}/${5##*=}"; exit ;;
  *--sync*) echo "crictl $6" >>execs; echo 'time="now" level=warning msg="DEPRECATION"' >&2
    exec timeout "${4#*=}" "${@:7}" ;;
  *) echo "kubectl $2 $3 $4" >>execs; exec "${@:6}" ;;
esac
"""
SYSTEMD_RUN = """#!/bin/sh
while [ "${1#--}" != "$1" ]; do shift; done
setsid "$@" </dev/null >/dev/null 2>&1 &
"""
QUICK_RESTIC = """#!/bin/bash
# Stands in for restic where the repository does not matter: the real one spends seconds on deriving keys.
case $* in
  *" backup "*) echo backup >>"${0%/*}/../log"; . "${0%/*}/../during-backup"
    echo 'snapshot 0123abcd saved'; exit "${code:-0}" ;;
  *" init") mkdir -p "${1##*:}" && touch "${1##*:}/config" ;;
  *" snapshots "*) echo '[]' ;;
esac
"""


@dataclass
class World:
    """A node with volumes, the API's objects, and a target that is a directory. It is also a connection to the node."""

    root: Path
    cluster: Cluster
    path: str
    objects: dict[str, list[dict[str, Any]]] = field(default_factory=dict)
    name: str = "w1"
    deleted_after_listing: set[str] = field(default_factory=set)
    """The kinds whose objects only the first request finds."""

    @property
    def repositories(self) -> Path:
        return self.root / "target/demo/volumes"

    @property
    def log(self) -> list[str]:
        """What hooks and the stand-in for restic have done."""
        return (self.root / "log").read_text().split()

    def add_volume(self, claim: str, node: str | None = "w1", **metadata: object) -> Path:
        """Add a bound claim in the namespace `shop`, and return its directory."""
        directory = self.root / f"volumes/pvc-{claim}_shop_{claim}"
        directory.mkdir(parents=True)
        spec: dict[str, Any] = {"claimRef": {"namespace": "shop", "name": claim, "uid": claim}}
        spec["local" if node else "hostPath"] = {"path": str(directory)}
        if node:
            rule = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
            spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}}
        annotations = {"pv.kubernetes.io/provisioned-by": "rancher.io/local-path"}
        self.add("PersistentVolume", {"name": f"pvc-{claim}", "annotations": annotations}, spec=spec)
        self.add("PersistentVolumeClaim", {"namespace": "shop", "name": claim, "uid": claim, **metadata})
        return directory

    def add_pod(self, claim: str, hooks: dict[str, str], *, namespace: str = "shop", phase: str = "Running") -> None:
        """Add a pod on w1 whose second container mounts the claim."""
        name = f"pod{len(self.objects.get('Pod', ()))}"
        annotations = {f"kbootstrap.io/backup-{key}": value for key, value in hooks.items()}
        spec = {
            "nodeName": "w1",
            "containers": [{"name": "proxy"}, {"name": "db", "volumeMounts": [{"name": "data"}]}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
        }
        metadata = {"namespace": namespace, "name": name, "uid": name, "annotations": annotations}
        self.add("Pod", metadata, spec=spec, status={"phase": phase})

    def add(self, kind: str, metadata: dict[str, Any], **rest: object) -> None:
        self.objects.setdefault(kind, []).append({"metadata": metadata, **rest})

    def configure(self, **changes: object) -> None:
        """Change keys of the inventory's `backup`."""
        backup = Backup.model_validate(self.cluster.settings.backup.model_dump(exclude_unset=True) | changes)
        self.cluster = replace(self.cluster, settings=self.cluster.settings.model_copy(update={"backup": backup}))
        files = {
            one.file: one.file.read_bytes() for target in backup.targets.values() for one in target.secrets.values()
        }
        (self.root / "rclone.conf").write_bytes(rclone_config(backup, files, {}))

    def use_restic(self, binary: Path | None = None) -> None:
        """Replace the stand-in; by default, with the pinned restic."""
        ref = release_of(self.cluster).ref("restic")
        (self.root / "bin/restic").unlink()
        (self.root / "bin/restic").symlink_to(
            binary or get_artifacts([ref], SourceSettings(), default_cache())[ref].path
        )

    def operation(self) -> Run:
        request, identity = Request(Kind.BACKUP), ClusterIdentity(id=UID)
        return Run(self.cluster, self.connections, request, new_owner("test"), ignore, identity=identity)

    def items(self, path: str):
        kind = next((kind for kind in self.objects if path.partition("?")[0] == f"/api/v1/{kind.lower()}s"), "")
        return self.objects.pop(kind) if kind in self.deleted_after_listing else self.objects.get(kind, [])

    def install(self, host: str = "w1", **changes: Any):
        """Install the job of a host, and return its configuration."""
        here, config = self.root, volume_backup.config_of(self.cluster, self.cluster.host(host))
        files = {"state": "state", "last": "last.json", "identity": "identity.json", "metrics": "", "crictl": "runtime"}
        config = config._replace(
            **{key: str(here / name) for key, name in (files | {"kubeconfig": "kubeconfig", "ca": "ca.crt"}).items()},
            targets={name: self._own(name, target) for name, target in config.targets.items()},
            kubectl=[f"{here}/runtime"],
            api_seconds=0,
            clocks=(),
            **{"eviction_percent": 0, **changes},
        )
        _write_script(here / "script", f'#!/bin/sh\nexec {" ".join(install(here, "volumes", config))} "$@"\n')
        return config

    def _own(self, name: str, target: dict[str, Any]) -> dict[str, Any]:
        """Return a target whose files are in this world."""
        mount = target["mount"] and target["mount"] | {"record": f"{self.root}/state/.mounts/{name}"}
        return target | {"rclone": f"{self.root}/rclone.conf", "mount": mount}

    def back_up(self, host: str = "w1", **changes: Any) -> VolumeRun:
        """Run the script, and return its record."""
        self.install(host, **changes)
        result = self.run(f"{volume_backup.SCRIPT} run")
        run = self.last_run()
        assert result.ok == (not run.failures), result.errors
        return run

    def last_run(self) -> VolumeRun:
        run = LastVolumeRun().value((self.root / "last.json").read_bytes())
        assert run is not None
        return run

    def run(self, command: str, *, stdin: bytes = b"", timeout: float = 240) -> Result:
        command = command.replace(str(volume_backup.SCRIPT), f"{self.root}/script")
        command = command.replace(str(volume_backup.RCLONE), f"{self.root}/rclone.conf")
        environment = {**os.environ, "PATH": self.path, "TMPDIR": str(self.root)}
        done = subprocess.run(
            ["sh", "-c", command], input=stdin, capture_output=True, timeout=timeout, check=False, env=environment
        )
        assert b"Traceback" not in done.stderr, done.stderr.decode()
        return Result(self.name, command, done.returncode, done.stdout, done.stderr, 0.0)

    def plan(self, at: datetime | None = None, node: str | None = None, key: str = "key") -> list[VolumeRestore]:
        selection = BackupSelection(self.root / key, to=at and at.isoformat(), forks=self.cluster.forks or ())
        volumes = self.objects["PersistentVolume"]
        return plan_volume_restores(self.cluster, self.connections, volumes, at or datetime.now(UTC), selection, node)

    def restore(self, plan: list[VolumeRestore]) -> None:
        restore_volumes(self.cluster, self.connections, plan, BackupSelection(self.root / "key"), ignore)

    @property
    def connections(self) -> dict[str, Any]:
        return {"w1": self, "cp1": self}


def _write_script(file: Path, text: str) -> None:
    file.write_text(text)
    file.chmod(0o755)


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """A world with the stand-in for restic."""
    key = pyrage.x25519.Identity.generate()
    (tmp_path / "key").write_text(str(key))
    (tmp_path / "rclone.conf").write_text("[disk]\ntype = local\n")
    (tmp_path / "identity.json").write_text(json.dumps({"id": UID}))
    for name in ("log", "during-backup"):
        (tmp_path / name).touch()
    for name in ("bin", "target"):
        (tmp_path / name).mkdir()
    _write_script(tmp_path / "runtime", RUNTIME)
    _write_script(tmp_path / "bin/restic", QUICK_RESTIC)
    _write_script(tmp_path / "bin/systemd-run", SYSTEMD_RUN)
    backup = {
        "recipients": [str(key.to_public())],
        "targets": {"disk": {"type": "local", "path": str(tmp_path / "target")}},
        "volumes": True,
        "keep": {"last": 1, "daily": 0, "weekly": 0, "monthly": 0},
    }
    cluster = contexts.cluster(contexts.TOPOLOGIES["local"].hosts, {"backup": backup, "addons": {"local-path": {}}})
    monkeypatch.delenv("AWS_CA_BUNDLE", raising=False)  # the distribution's rclone fails with it
    node = World(tmp_path, cluster, f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setattr(runs, "connect_reachable", lambda *_: nullcontext(({"w1": node}, {})))
    certificate, key = issue_certificate(CA, CertificateSpec("w1", client=True), datetime.now(UTC), 1)
    with api_server(tmp_path, node.items) as api:
        names = {"server_url": f"https://{api.netloc}", "cluster_name": "demo", "user": "w1"}
        (tmp_path / "kubeconfig").write_text(kubeconfig_text(**names, ca=b"", certificate=certificate, key=key))
        yield node


def errors(run: VolumeRun) -> dict[str, str]:
    return {volume.claim: volume.error for volume in run.volumes}
