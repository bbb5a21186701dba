"""How kubeadm or kubespray has configured a host: its static pods, its etcd, its kubelet and its containerd."""

import base64
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import yaml

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.kubernetes.api import KUBELET_CONF
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.layouts.kubeadm import FUNCTIONS, MANIFESTS, STATIC_PODS

ADOPTION = STATE_DIR / "adoption"
"""The host's former files. The directory exists from the host's turn in `adopt` until the last step."""
SAVED_SETUP = ADOPTION / "setup"
KUBEADM_FLAGS = "/var/lib/kubelet/kubeadm-flags.env"

IN_ADOPTION = Succeeds(f"[ -d {ADOPTION} ]")
IS_FOREIGN = Succeeds(
    f"[ -d {ADOPTION} ] || {{ ls {KUBEADM_FLAGS} /etc/etcd.env {MANIFESTS}/etcd.yaml | grep -q . &&"
    " ! grep -qs kbootstrap /etc/systemd/system/kubelet.service /etc/systemd/system/etcd.service &&"
    " { systemctl is-enabled kubelet || systemctl is-enabled etcd || systemctl is-active kubelet etcd; }; }"
)
"""Whether the host belongs to kubeadm or kubespray, or to an unfinished adoption."""

PRINT_SETUP = f"""{FUNCTIONS}
section() {{ printf '%s:' "$1"; base64 --wrap=0; echo; }}
for file in {MANIFESTS}/*; do [ ! -f "$file" ] || section "pod/${{file##*/}}" <"$file"; done
if process=$(etcd_process); then
  section etcd <"$process/cmdline"
  grep -z ^ETCD_ "$process/environ" | section etcd-environment
fi
for process in $(processes kubelet); do
  section kubelet <"$process/cmdline"
  cat "$(option "$process" config)" | section kubelet-config
done
sed -n 's/^ *server: //p' {KUBELET_CONF} | section kubelet-server
for unit in $(systemctl show --value --property=DropInPaths kubelet containerd); do
  ! grep -q '^ *ExecStart' "$unit" || echo "$unit"
done | section drop-ins
cat /etc/containerd/config.toml | section containerd-config
find /etc/containerd/certs.d -mindepth 1 -maxdepth 1 -printf '%f\\n' | section registries
ls /etc/kubernetes/kubelet.env | section kubespray"""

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

    def lines(self, section: str) -> list[str]:
        """Return the lines of a section; none if the host lacks it."""
        return self.sections.get(section, "").splitlines()

    def document(self, section: str) -> dict[str, Any]:
        """Return a section that is a YAML mapping; empty if it is missing or malformed."""
        return yaml_mapping(self.sections.get(section, ""))

    def container(self, daemon: str) -> dict[str, Any]:
        """Return the container of a daemon's static pod; empty if there is none."""
        containers = self.document(f"pod/{daemon}.yaml").get("spec", {}).get("containers") or [{}]
        return dict(containers[0])

    def arguments(self, daemon: str) -> dict[str, list[str]]:
        """Return all values of each flag on a daemon's command line, from its static pod or else its process."""
        container = self.container(daemon)
        words = [*container.get("command", ()), *container.get("args", ())]
        return parse_flags(map(str, words) if words else self.sections.get(daemon, "").split("\0"))

    def flags(self, daemon: str) -> Flags:
        """Return a daemon's flags, including etcd's environment. A repeated flag has its last value."""
        variables = (one.partition("=") for one in self.sections.get(f"{daemon}-environment", "").split("\0") if one)
        found = {name.removeprefix("ETCD_").lower().replace("_", "-"): value for name, _, value in variables}
        return found | {name: values[-1] for name, values in self.arguments(daemon).items()}


def yaml_mapping(text: str) -> dict[str, Any]:
    """Parse a YAML mapping; return an empty one for anything else."""
    try:
        value = yaml.safe_load(text)
    except yaml.YAMLError:
        return {}
    return value if isinstance(value, dict) else {}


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

    command = f"cat {SAVED_SETUP} || {{ {PRINT_SETUP}\n}}"

    def value(self, output: bytes) -> Setup:
        rows = (line.rpartition(":") for line in output.decode(errors="replace").splitlines())
        return Setup({name: base64.b64decode(content).decode(errors="replace") for name, _, content in rows})
