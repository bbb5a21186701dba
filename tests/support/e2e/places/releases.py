"""Release files as upstream publishes them: archives, digests and accompanying files.

The URLs and layouts are deliberately not taken from the catalogue, so that a mistake there fails a test.
"""

import gzip
import io
import json
import tarfile
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.artifacts.artifact import Artifact, local_platform
from kbootstrap.artifacts.store.cache import sha256_of

ARCH = local_platform()[1]


@dataclass(frozen=True, slots=True)
class _Release:
    """One version of a project. Each public method publishes it in the way of one project."""

    directory: Path
    version: str
    binaries: Mapping[str, Artifact]

    def kubernetes(self) -> None:
        place = self._place(f"dl.k8s.io/release/v{self.version}/bin/linux/{ARCH}")
        for name, binary in self.binaries.items():
            (place / name).symlink_to(binary.path)
            (place / f"{name}.sha256").write_text(binary.sha256)

    def etcd(self) -> None:
        top = f"etcd-v{self.version}-linux-{ARCH}"
        archive = self._pack(self._github("etcd-io/etcd") / f"{top}.tar.gz", f"{top}/", "README.md")
        archive.with_name("SHA256SUMS").write_text(_sums(archive, f"etcd-v{self.version}-darwin-{ARCH}.zip"))

    def containerd(self) -> None:
        name = f"containerd-{self.version}-linux-{ARCH}.tar.gz"
        archive = self._pack(self._github("containerd/containerd") / name, "bin/", "containerd-stress")
        archive.with_name(f"{name}.sha256sum").write_text(_sums(archive))

    def runc(self) -> None:
        file = self._github("opencontainers/runc") / f"runc.{ARCH}"
        file.symlink_to(self.binaries["runc"].path)
        file.with_name("runc.sha256sum").write_text(
            f"-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA256\n\n{_sums(file, 'runc.armel', 'runc.tar.xz')}"
            "-----BEGIN PGP SIGNATURE-----\n\niQJ\n-----END PGP SIGNATURE-----\n"
        )

    def cni_plugins(self) -> None:
        name = f"cni-plugins-linux-{ARCH}-v{self.version}.tgz"
        archive = self._pack(self._github("containernetworking/plugins") / name, "./", "LICENSE")
        archive.with_name(f"{name}.sha256").write_text(_sums(archive))

    def crictl(self) -> None:
        name = f"crictl-v{self.version}-linux-{ARCH}.tar.gz"
        archive = self._pack(self._github("kubernetes-sigs/cri-tools") / name, "")
        archive.with_name(f"{name}.sha256").write_text(f"{sha256_of(archive)}\n")

    def flannel(self) -> None:
        archive = self._github("flannel-io/flannel") / f"flannel-v{self.version}-linux-{ARCH}.tar.gz"
        self._list_asset("flannel-io/flannel", self._pack(archive, "", "mk-docker-opts.sh", "README.md"))

    def kube_router(self) -> None:
        name = f"kube-router_{self.version}_linux_{ARCH}.tar.gz"
        archive = self._pack(self._github("cloudnativelabs/kube-router") / name, "", "LICENSE", "README.md")
        archive.with_name("checksums.txt").write_text(_sums(archive, name.replace(ARCH, "s390x")))

    def age(self) -> None:
        archive = self._github("FiloSottile/age") / f"age-v{self.version}-linux-{ARCH}.tar.gz"
        self._list_asset("FiloSottile/age", self._pack(archive, "age/", "LICENSE", "age-keygen"))

    def crane(self) -> None:
        name = f"go-containerregistry_Linux_{ARCH.replace('amd64', 'x86_64')}.tar.gz"
        archive = self._pack(self._github("google/go-containerregistry") / name, "", "LICENSE", "gcrane", "krane")
        archive.with_name("checksums.txt").write_text(_sums(archive, name.replace("Linux", "Darwin")))

    def helm(self) -> None:
        name = f"helm-v{self.version}-linux-{ARCH}.tar.gz"
        archive = self._pack(self._place("get.helm.sh") / name, f"linux-{ARCH}/", "LICENSE", "README.md")
        archive.with_name(f"{name}.sha256sum").write_text(_sums(archive))

    def _list_asset(self, project: str, archive: Path) -> None:
        """Write GitHub's release metadata, for a project that publishes no checksum file."""
        digests = {"other.yml": "0" * 64, archive.name: sha256_of(archive)}
        assets = [{"name": name, "digest": f"sha256:{digest}"} for name, digest in digests.items()]
        file = self._place(f"api.github.com/repos/{project}/releases/tags") / f"v{self.version}"
        file.write_text(json.dumps({"tag_name": file.name, "draft": False, "assets": assets}, indent=2))

    def _pack(self, target: Path, top: str, *others: str) -> Path:
        """Write an archive with the binaries, and placeholders for `others`, in the directory `top`."""
        members = dict.fromkeys(filter(None, (top, *(top + name for name in others))), b"")
        members |= {top + name: binary.path.read_bytes() for name, binary in sorted(self.binaries.items())}
        target.write_bytes(tar_gz(members))
        return target

    def _github(self, project: str) -> Path:
        return self._place(f"github.com/{project}/releases/download/v{self.version}")

    def _place(self, path: str) -> Path:
        (self.directory / path).mkdir(parents=True, exist_ok=True)
        return self.directory / path


_BINARIES = {
    _Release.kubernetes: "kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy kubectl",
    _Release.etcd: "etcd etcdctl etcdutl",
    _Release.containerd: "containerd containerd-shim-runc-v2 ctr",
    _Release.runc: "runc",
    _Release.cni_plugins: "bridge loopback host-local portmap bandwidth firewall tuning",
    _Release.crictl: "crictl",
    _Release.flannel: "flanneld",
    _Release.kube_router: "kube-router",
    _Release.age: "age",
    _Release.crane: "crane",
    _Release.helm: "helm",
}


def publish(directory: Path, binaries: Iterable[Artifact]) -> None:
    """Write the release files to `directory`, each at HOST/PATH. Binaries of other projects are left out."""
    publishers = {name: publisher for publisher, names in _BINARIES.items() for name in names.split()}
    releases: dict[tuple[Callable[[_Release], None], str], dict[str, Artifact]] = defaultdict(dict)
    for binary in binaries:
        if publisher := publishers.get(binary.ref.name):
            releases[publisher, binary.ref.version][binary.ref.name] = binary
    with ThreadPoolExecutor(2) as pool:
        jobs = [pool.submit(write, _Release(directory, version, files)) for (write, version), files in releases.items()]
        for job in jobs:
            job.result()


def tar_gz(members: Mapping[str, bytes]) -> bytes:
    """A reproducible .tar.gz without compression, for speed. Names that end with a slash are directories."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in members.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(content), 0o755
            member.type = tarfile.DIRTYPE if name.endswith("/") else tarfile.REGTYPE
            archive.addfile(member, io.BytesIO(content))
    return gzip.compress(buffer.getbuffer(), compresslevel=0, mtime=0)


def _sums(file: Path, *others: str) -> str:
    """The output of sha256sum for some other files, and then for `file`."""
    return "".join(f"{'0' * 64}  {name}\n" for name in others) + f"{sha256_of(file)}  {file.name}\n"
