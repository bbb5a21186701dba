"""The keys and the version of a cluster that kubeadm manages. Its owner may move and upgrade them at any time."""

from __future__ import annotations

import io
import os
import re
import tarfile
import time
from collections.abc import Iterator
from contextlib import suppress
from glob import glob
from pathlib import Path

from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.files import content
from kbootstrap.agent.programs import ProgramError, call, stream
from kbootstrap.agent.system import Failure, read

_FLAG_FILES = (
    *("/etc/kubernetes/manifests/*", "/etc/etcd.env", "/var/lib/kubelet/kubeadm-flags.env"),
    *("/etc/default/kubelet", "/etc/sysconfig/kubelet"),
)
_TOOL_FILES = (
    *("/etc/kubernetes", "/etc/ssl/etcd", "/var/lib/kubelet/pki", "/var/lib/kubelet/*config.yaml", *_FLAG_FILES),
    *(f"/etc/systemd/system/{unit}.service{end}" for unit in ("etcd", "kubelet") for end in ("", ".d")),
)
_MAX_FILE_BYTES = 2**20
"""Larger files are logs or snapshots."""
_SECONDS = 120


class KubeadmSource(Source):
    """A host of a cluster that another tool manages."""

    remedy = "repair that file"
    _apiserver = ("", "")
    """The last process that has told its version, and that version."""

    def kubernetes(self) -> str:
        """Return the version of the host's apiserver; without one, that in kubeadm's ConfigMap, or the inventory's."""
        process = (self._ask("apiserver_process") or b"").decode().strip()
        with suppress(ProgramError):
            if process and process != self._apiserver[0]:
                self._apiserver = process, _version_after("Kubernetes", call((f"{process}/exe", "--version"), _SECONDS))
        if self._apiserver[1]:
            return self._apiserver[1]
        with suppress(ProgramError):
            stored = self.config.member().call(
                "get", "--consistency=s", "/registry/configmaps/kube-system/kubeadm-config"
            )
            return _version_after("kubernetesVersion:", stored) or self.config.kubernetes
        return self.config.kubernetes

    def require_data(self) -> None:
        """kubeadm's first member starts empty without its data, and its apiserver adds the default objects."""

        def has(prefix: str) -> bool:
            return "kvs" in self.config.member().get("--prefix", "--keys-only", "--limit=1", "--consistency=s", prefix)

        # With another --etcd-prefix, nothing tells.
        if not has("/registry/clusterrolebindings/kubeadm:") and (has("/registry/") or not has("/")):
            raise Failure(
                f"etcd on {self.config.host} has lost the cluster's data: kubeadm's ClusterRoleBindings are missing;"
                " see kbootstrap status"
            )

    def collect_keys(self, archive: Path) -> None:
        """Archive the tool's files, and each key also at its path in kbootstrap's layout.

        There are no directories in it, so that extracting it changes the mode of none.
        """
        files = _tool_files()
        with tarfile.open(archive, "w", format=tarfile.GNU_FORMAT) as tar:
            for file in sorted(files):
                tar.dereference = not file.endswith("-current.pem")  # the kubelet renews these only if they are links
                tar.add(file, f".{file}")
            for file in (f"/{path}" for path in self.config.keys):
                key = self._ask("cluster_key", file)
                if key is not None and (file not in files or key != content(file)):
                    entry = tarfile.TarInfo(f".{file}")
                    entry.size, entry.mode, entry.mtime = len(key), 0o600, int(time.time())
                    tar.addfile(entry, io.BytesIO(key))

    def key_problem(self, snapshot: Path) -> str:
        if (answer := self._ask("apiserver_file", "encryption-provider-config")) is None:
            return ""  # a dedicated etcd host has no keys
        file = answer.decode().strip()
        if encryption := self._ask("cluster_key", self.config.encryption):
            return self._missing_key(snapshot, encryption, file or "the apiserver")
        return f"{file} is missing or empty"

    def _key_material(self) -> bytes:
        public = b"".join(content(f"/etc/kubernetes/pki/{name}") for name in ("ca.crt", "sa.pub"))
        return public + (self._ask("cluster_key", self.config.encryption) or b"")

    def _ask(self, *function: str) -> bytes | None:
        """Return the output of one of the layout's shell functions; None if the host lacks what it looks for."""
        try:
            return b"".join(stream(("sh", "-c", '. "$0"; "$@" || exit 3', self.config.layout, *function), _SECONDS))
        except ProgramError as error:
            if error.code != 3:
                raise
            return None


def _version_after(label: str, text: str) -> str:
    match = re.search(rf"{label} v?([1-9]\d*\.\d+\.\d+)", text)
    return match[1] if match else ""


def _tool_files() -> set[str]:
    """Return the tool's configuration and credentials, and the files that their flags name."""
    files = {file for pattern in _TOOL_FILES for path in glob(pattern) for file in _walk(path)}
    for file in filter(_is_small_file, (file for pattern in _FLAG_FILES for file in glob(pattern))):
        files.update(path for flag, path in re.findall(r"([\w-]+)=(/[^\"'\s,]+)", read(file)) if "log" not in flag)
    return set(filter(_is_small_file, files))


def _is_small_file(path: str) -> bool:
    return os.path.isfile(path) and os.path.getsize(path) <= _MAX_FILE_BYTES


def _walk(path: str, parents: tuple[str, ...] = ()) -> Iterator[str]:
    """Yield the paths of a tree, through links. kubeadm leaves copies of etcd's data in `tmp`."""
    if not os.path.isdir(path):
        yield path
    elif (real := os.path.realpath(path)) not in parents:
        for name in set(os.listdir(path)) - {"tmp"}:
            yield from _walk(f"{path}/{name}", (*parents, real))
