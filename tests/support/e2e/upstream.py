"""Stand-ins for upstream's charts and images, built from their Go modules and Debian's packages on first use.

The images have names under kbootstrap.test, so that the cache never takes them for the published ones.
"""

import hashlib
import json
import platform
import re
import subprocess
import tarfile
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import yaml

from kbootstrap.artifacts.archive import add_member
from kbootstrap.artifacts.artifact import ArtifactRef, local_platform
from kbootstrap.artifacts.go.build import BuildSource
from kbootstrap.artifacts.go.module import GoCommand, fetch_module, go_environment, wrapper_go_mod
from kbootstrap.artifacts.go.toolchain import find_go
from kbootstrap.artifacts.images.pull import add_image, cached_image
from kbootstrap.artifacts.obtain import get_local_binaries
from kbootstrap.artifacts.recipes import GoBuild, Project
from kbootstrap.artifacts.source import ArtifactJob, SourceSettings
from kbootstrap.artifacts.store.cache import default_cache, sha256_of
from kbootstrap.events import ignore
from kbootstrap.lab.base import apt_sources
from kbootstrap.model.objects.images import ImageName
from kbootstrap.model.sections.addons import known_addons

REGISTRY = "kbootstrap.test"
ARCH = local_platform()[1]
BUILD_SECONDS = 3600

Files = Mapping[str, Path]
"""Files and directories by their path in an image."""

_UNUSED = ("/usr/share/doc/*", "/usr/share/man/*", "/usr/share/locale/*", "/usr/include/*", "/usr/lib/gcc/*", "*.a")


def tools_directory(name: str) -> Path:
    directory = default_cache().root / "test-tools" / name
    directory.mkdir(parents=True, exist_ok=True)
    return directory


def source(module: str, version: str) -> Path:
    """The directory of a Go module."""
    with TemporaryDirectory() as work:
        return fetch_module(module, version, Path(work), BUILD_SECONDS, {}).directory


def binaries(module: str, version: str, commands: Mapping[str, str], **recipe: Any) -> dict[str, Path]:
    """Build commands of a Go module, by name."""
    directory = tools_directory(f"{module.rpartition('/')[2]}-{version}")
    if missing := tuple(name for name in commands if not (directory / name).exists()):
        project = Project(go=GoBuild(module=module, commands=commands, **recipe))
        with TemporaryDirectory(dir=directory) as work:
            job = ArtifactJob(module, project, version, missing, ARCH)
            for name, file in BuildSource(SourceSettings()).provide(job, Path(work), ignore).files.items():
                file.rename(directory / name)
    return {name: directory / name for name in commands}


def debian(*packages: str) -> Path:
    """A layer with a minimal Debian and these packages."""
    release = platform.freedesktop_os_release()["VERSION_CODENAME"]
    layer = tools_directory("layers") / f"{release}-{'-'.join(packages)}.tar"
    if not layer.exists():
        unfinished = layer.with_name(f"new-{layer.name}")
        options = ("--quiet", "--mode=root", "--variant=essential", f"--include={','.join(packages)}")
        excluded = (f"--dpkgopt=path-exclude={path}" for path in _UNUSED)
        command = ["mmdebstrap", *options, *excluded, "--dpkgopt=force-unsafe-io", release, unfinished, "-"]
        subprocess.run(command, input=apt_sources(release), text=True, check=True, timeout=BUILD_SECONDS)
        unfinished.rename(layer)
    return layer


def image(name: str, files: Callable[[], Files], packages: Sequence[str] = (), **config: Any) -> Path:
    """Return the archive of the image REGISTRY/`name` from the cache. `config` is that of the OCI image."""
    parsed, cache = ImageName.parse(f"{REGISTRY}/{name}"), default_cache()
    if found := cached_image(parsed, ARCH, cache):
        return found.path
    with TemporaryDirectory(dir=tools_directory("layers")) as work:
        own, target = Path(work, "layer.tar"), Path(work, "image.tar")
        with tarfile.open(own, "w") as layer:
            for path, file in files().items():
                layer.add(file, path, filter=lambda member: member.replace(mode=0o755, uid=0, gid=0, deep=False))
        layers = {sha256_of(one): one for one in (*([debian(*packages)] if packages else ()), own)}
        config = {"Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"], **config}
        rootfs = {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in layers]}
        text = json.dumps({"architecture": ARCH, "os": "linux", "config": config, "rootfs": rootfs}).encode()
        config_name = f"{hashlib.sha256(text).hexdigest()}.json"
        manifest = [{"Config": config_name, "RepoTags": [str(parsed)], "Layers": [f"{one}.tar" for one in layers]}]
        with tarfile.open(target, "w") as archive:
            add_member(archive, config_name, text)
            for digest, file in layers.items():
                add_member(archive, f"{digest}.tar", file)
            add_member(archive, "manifest.json", json.dumps(manifest).encode())
        return add_image(parsed, ARCH, target, cache, made_from="built by the tests").path


def _version(addon: str) -> str:
    chart = known_addons()[addon].chart
    assert chart and chart.version
    return chart.version


def cilium(**settings: Any) -> dict[str, Any]:
    """Return the inventory keys that install Cilium from its stand-ins."""
    module, version = "github.com/cilium/cilium", _version("cilium")
    tree = source(module, version)
    packages = {
        "cilium-agent": "daemon",
        "cilium-operator-generic": "operator",
        "cilium-dbg": "cilium-dbg",
        "cilium-cni": "plugins/cilium-cni",
        "cilium-mount": "tools/mount",
        "cilium-sysctlfix": "tools/sysctlfix",
        "cilium-health-responder": "cilium-health/responder",
    }

    def built() -> dict[str, Path]:
        commands = {name: f"{module}/{package}" for name, package in packages.items()}
        stamp = {f"{module}/pkg/version.ciliumVersion": "{version}"}
        return binaries(module, version, commands, tags=("osusergo", "ipam_provider_operator"), stamp=stamp)

    def agent() -> Files:
        files, clang = built(), tools_directory("layers") / "clang"
        clang.write_text(_CACHING_CLANG)
        scripts = ("images/cilium/init-container.sh", *(f"plugins/cilium-cni/{name}" for name in _CNI_SCRIPTS))
        return {
            "opt/cni/bin/cilium-cni": files.pop("cilium-cni"),
            **{f"usr/bin/{name}": file for name, file in files.items() if "operator" not in name},
            **{Path(script).name: tree / script for script in scripts},
            "usr/bin/clang": clang,
            "var/lib/cilium/bpf": tree / "bpf",
        }

    operator = "cilium-operator-generic"
    image(f"cilium:v{version}", agent, ("clang-19", "iproute2", "iptables", "ipset", "kmod", "mount"))
    image(f"operator-generic:v{version}", lambda: {f"usr/bin/{operator}": built()[operator]})
    # This machine may lack the first, and the second would load modules into its kernel.
    capabilities = yaml.safe_load((tree / _CHART / "values.yaml").read_text())["securityContext"]["capabilities"]
    allowed = {name: sorted({*names} - {"SYS_RESOURCE", "SYS_MODULE"}) for name, names in capabilities.items()}
    values = {
        "securityContext": {"capabilities": allowed},
        "image": {"repository": f"{REGISTRY}/cilium"},
        "operator": {"image": {"repository": f"{REGISTRY}/operator"}},
        "extraHostPathMounts": [
            {"name": "cache", "mountPath": "/cache", "hostPath": "/var/cache/clang", "readOnly": False}
            | {"hostPathType": "DirectoryOrCreate"}
        ],
        "bpf": {"mapDynamicSizeRatio": 0.0005},  # each host sees the memory of the whole machine
    }
    chart = {"chart": str(tree / _CHART), "values": values}
    return {"network": {"cni": "cilium"}, "addons": {"cilium": chart | settings}}


_CACHING_CLANG = """\
#!/bin/bash
set -eo pipefail
[[ $* == *" -c "*" -o -" ]] || exec clang-19 "$@"
object=/cache/$({ echo "${@: -5}"; clang-19 "${@:1:$#-4}" -E -P "${@: -3:1}"; } | sha256sum | cut -c1-32)
[ -e "$object" ] || { clang-19 "$@" >"$object.$$"; mv "$object.$$" "$object"; }
cat "$object"
"""
"""An agent compiles its BPF programs again whenever the VIP comes or goes. That would saturate the lab's two CPUs."""
_CHART = "install/kubernetes/cilium"
_CNI_SCRIPTS = ("install-plugin.sh", "cni-uninstall.sh")


def metallb(**settings: Any) -> dict[str, Any]:
    """Return the settings of the add-on metallb that install it from its stand-ins."""
    module, version = "go.universe.tf/metallb", _version("metallb")
    commands = {name: f"{module}/{name}" for name in ("controller", "speaker")}
    for name in commands:
        image(
            f"metallb-{name}:v{version}",
            lambda name=name: {name: binaries(module, version, commands)[name]},
            Entrypoint=[f"/{name}"],
        )
    values = {name: {"image": {"repository": f"{REGISTRY}/metallb-{name}"}} for name in commands}
    return {"chart": str(source(module, version) / "charts/metallb"), "values": values, **settings}


def conformance_images(version: str) -> dict[str, Path]:
    """Return the images of Kubernetes' e2e tests, by name: the suite itself, agnhost with its tools, and busybox."""
    module, tools = "k8s.io/kubernetes", ("busybox", "curl", "netcat-openbsd", "bind9-dnsutils", "iproute2")
    commands = {
        "kubeconformance": f"{module}/test/conformance/image/go-runner",
        "ginkgo": "github.com/onsi/ginkgo/v2/ginkgo",
        "agnhost": f"{module}/test/images/agnhost",
    }
    kubectl = ArtifactRef("kubectl", version)

    def suite() -> Files:
        files = binaries(module, version, commands) | {"e2e.test": _e2e_test(module, version)}
        files["kubectl"] = get_local_binaries([kubectl], SourceSettings(), default_cache())[kubectl]
        return {f"usr/local/bin/{name}": file for name, file in files.items()}

    def applets() -> Files:
        links = {f"usr/local/bin/{name}": tools_directory("applets") / name for name in _APPLETS}
        for link in links.values():
            link.unlink(missing_ok=True)
            link.symlink_to("/bin/busybox")
        return links

    def agnhost() -> Files:
        binary = binaries(module, version, commands)["agnhost"]
        return {**applets(), "agnhost": binary}

    manifest = (source(module, version) / "test/utils/image/manifest.go").read_text()
    tags = dict(re.findall(r'Config\{list.PromoterE2eRegistry, "(agnhost|busybox)", "([^"]+)"', manifest))
    return {
        "conformance": image(f"conformance:v{version}", suite, tools, Entrypoint=["kubeconformance"], Env=_SUITE_ENV),
        "agnhost": image(f"agnhost:{tags['agnhost']}", agnhost, tools, Entrypoint=["/agnhost"], Cmd=["pause"]),
        "busybox": image(f"busybox:{tags['busybox']}", applets, tools, Cmd=["sh"]),
    }


_APPLETS = ("wget", "nslookup", "ping", "ping6", "netstat", "ps", "awk", "httpd")
_SUITE_ENV = ["PATH=/usr/local/bin:/usr/bin:/bin", "RESULTS_DIR=/tmp/results", "KUBECONFIG="]


def _e2e_test(module: str, version: str) -> Path:
    directory = tools_directory(f"kubernetes-{version}")
    if not (directory / "e2e.test").exists():
        with TemporaryDirectory(dir=directory) as work:
            tree = fetch_module(module, version, Path(work), BUILD_SECONDS, {})
            Path(work, "go.mod").write_text(wrapper_go_mod(tree))
            go = GoCommand(find_go(tree.go).path, Path(work), go_environment(CGO_ENABLED="0"), BUILD_SECONDS, module)
            go.run("test", "-c", "-vet=off", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", f"{module}/test/e2e")
            Path(work, "e2e.test").rename(directory / "e2e.test")
    return directory / "e2e.test"
