"""How kubeadm or kubespray has configured a host: its static pods, its etcd, its kubelet and its containerd."""

import base64
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import PurePosixPath
from typing import Any

import yaml

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.kube.requests import KUBELET_CONF
from kbootstrap.layouts.kubeadm import MANIFESTS, STATIC_PODS
from kbootstrap.resources import plain_script, script_file
from kbootstrap.shell import Script, sh

ADOPTION = STATE_DIR / "adoption"
"""The host's former files. The directory exists from the host's turn in `adopt` until the last step."""
SAVED_SETUP = ADOPTION / "setup"
ARCHIVE = STATE_DIR / "before-adoption"
"""Where ADOPTION goes in the last step."""
MASK = "# Written by kbootstrap: hides the file of this name"
"""The start of a drop-in with which the adoption hides a package's."""
KUBEADM_FLAGS = "/var/lib/kubelet/kubeadm-flags.env"

IN_ADOPTION = Succeeds(sh(t"[ -d {ADOPTION} ]"))
IS_FOREIGN = Succeeds(
    sh(
        t"[ -d {ADOPTION} ] || {{ ls {KUBEADM_FLAGS} /etc/etcd.env {MANIFESTS}/etcd*.yaml | grep -q . &&"
        t" ! grep -qs kbootstrap /etc/systemd/system/kubelet.service /etc/systemd/system/etcd.service &&"
        t" {{ systemctl is-enabled kubelet || systemctl is-enabled etcd || systemctl is-active kubelet etcd; }}; }}"
    )
)
"""Whether the host belongs to kubeadm or kubespray, or to an unfinished adoption."""

PRINT_SETUP = plain_script(
    __package__, "kubeadm", "containerd-dump", "setup", static_pods=MANIFESTS, kubelet_conf=KUBELET_CONF
)

Flags = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Setup:
    """A host's configuration, as the sections that PRINT_SETUP prints."""

    sections: Mapping[str, str] = field(repr=False)

    @property
    def tool(self) -> str:
        return "kubespray" if self.lines("kubespray") else "kubeadm"

    @property
    def other_static_pods(self) -> list[str]:
        """The names of the files in the directory of static pods, without those of kubeadm."""
        own = {f"pod/{name}.yaml" for name in STATIC_PODS}
        return [name.removeprefix("pod/") for name in self.sections if name.startswith("pod/") and name not in own]

    @property
    def containerd(self) -> dict[str, Any]:
        """containerd's effective configuration; empty if it is unknown. Earlier releases saved only its file."""
        if "containerd-dump" in self.sections:
            return toml_mapping(self.sections["containerd-dump"])
        config = toml_mapping(self.sections.get("containerd-config", ""))
        return config if config.get("version") == 3 else {"version": 3}  # other versions have other keys

    def file(self, daemon: str, path: PurePosixPath | str) -> str | None:
        """Return a file as a daemon sees it; None if it was not read, or is not text."""
        content = self.sections.get(f"file/{daemon}{path}")
        return None if content is None or "\N{REPLACEMENT CHARACTER}" in content else content

    def mounted_path(self, daemon: str, path: str) -> PurePosixPath | None:
        """Return where the host has a path of a daemon's static pod; None if it is only in the container."""
        volumes = self.pod(daemon).get("spec", {}).get("volumes", ())
        sources = {volume["name"]: volume.get("hostPath", {}).get("path", "") for volume in volumes}
        for mount in sorted(self.container(daemon).get("volumeMounts", ()), key=lambda entry: -len(entry["mountPath"])):
            if PurePosixPath(path).is_relative_to(mount["mountPath"]):
                rest = PurePosixPath(path).relative_to(mount["mountPath"])
                return PurePosixPath(sources.get(mount["name"], ""), mount.get("subPath", ""), rest)
        return None

    def host_path(self, daemon: str, path: str) -> str:
        """Return `mounted_path`, or the path itself if no volume has it."""
        return str(self.mounted_path(daemon, path) or path)

    def lines(self, section: str) -> list[str]:
        """Return the lines of a section; none if the host lacks it."""
        return self.sections.get(section, "").splitlines()

    def document(self, section: str) -> dict[str, Any]:
        """Return a section that is a YAML mapping; empty if it is missing or malformed."""
        return yaml_mapping(self.sections.get(section, ""))

    def pod(self, daemon: str) -> dict[str, Any]:
        """Return a daemon's static pod: that in kubeadm's file, or else one with its name; empty if there is none."""
        others = (self.document(f"pod/{file}") for file in self.other_static_pods)
        named = (
            pod for pod in others if isinstance(pod.get("metadata"), dict) and pod["metadata"].get("name") == daemon
        )
        return self.document(f"pod/{daemon}.yaml") or next(named, {})

    def container(self, daemon: str) -> dict[str, Any]:
        """Return the container of a daemon's static pod; empty if there is none."""
        containers = self.pod(daemon).get("spec", {}).get("containers") or [{}]
        return dict(containers[0])

    def arguments(self, daemon: str) -> dict[str, list[str]]:
        """Return all values of each flag on a daemon's command line, from its static pod or else its process."""
        container = self.container(daemon)
        words = [*container.get("command", ()), *container.get("args", ())]
        return parse_flags(map(str, words) if words else self.sections.get(daemon, "").split("\0"))

    def flags(self, daemon: str) -> Flags:
        """Return a daemon's flags, including etcd's environment. A repeated flag has its last value."""
        variables = (
            entry.partition("=") for entry in self.sections.get(f"{daemon}-environment", "").split("\0") if entry
        )
        flags = {name.removeprefix("ETCD_").lower().replace("_", "-"): value for name, _, value in variables}
        return flags | {name: values[-1] for name, values in self.arguments(daemon).items()}


def yaml_mapping(text: str) -> dict[str, Any]:
    """Parse a YAML mapping; return an empty one for anything else."""
    try:
        value = yaml.safe_load(text)
    except yaml.YAMLError:
        return {}
    return value if isinstance(value, dict) else {}


def toml_mapping(text: str) -> dict[str, Any]:
    """Parse TOML; return an empty mapping if it is malformed."""
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError:
        return {}


def parse_flags(words: Iterable[str]) -> dict[str, list[str]]:
    """Parse `--name=value`, `--name value` and `--name`, which means true."""
    values: dict[str, list[str]] = {}
    pending = None
    for word in words:
        if word.startswith("-"):
            name, equals, value = word.lstrip("-").partition("=")
            values.setdefault(name, []).append(value if equals else "true")
            pending = None if equals else name
        elif word and pending:
            values[pending][-1], pending = word, None
    return values


@dataclass(frozen=True, slots=True)
class HostSetup(CommandFact[Setup]):
    """The host's configuration; during an adoption, the one from before."""

    command = sh(t"cat {SAVED_SETUP} || {{ {PRINT_SETUP}\n}}")

    def value(self, output: bytes) -> Setup:
        rows = (line.rpartition(":") for line in output.decode(errors="replace").splitlines())
        return Setup({name: base64.b64decode(content).decode(errors="replace") for name, _, content in rows})


@dataclass(frozen=True, slots=True)
class ContainerdDump(CommandFact[dict[str, Any]]):
    """The effective configuration that the host's containerd would have with this file; empty if it rejects that."""

    config: str = field(repr=False)

    @property
    def command(self) -> Script:
        return sh(t"{script_file(__package__, 'containerd-dump')}printf %s {self.config} | dump /dev/stdin")

    def value(self, output: bytes) -> dict[str, Any]:
        return toml_mapping(output.decode(errors="replace"))
