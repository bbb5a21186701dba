"""Format steps as text for review."""

import re
import shlex
from collections.abc import Sequence

import yaml

from kbootstrap.components.cluster.cordons import Uncordon
from kbootstrap.components.cluster.inventory_objects import InventoryObjects
from kbootstrap.components.cluster.manifests import Manifests
from kbootstrap.components.cluster.namespaces import Namespaces
from kbootstrap.components.cluster.node_labels import NodeLabels
from kbootstrap.components.endpoint.lvs import IpvsTable
from kbootstrap.components.endpoint.upstreams import RestoreApiservers
from kbootstrap.components.flag_files import FlagFiles
from kbootstrap.components.host.hosts_file import TemplateBlock
from kbootstrap.components.node.cni_plugins import CniPlugin
from kbootstrap.components.node.images import ImportedImage, UnpinUnusedImages
from kbootstrap.components.node.kubelet import OutdatedCheckpoint
from kbootstrap.components.node.name_servers import PodNameServers
from kbootstrap.components.node.registries import PruneRegistries
from kbootstrap.facts.system.python import ZIPAPP
from kbootstrap.steps.block import Block
from kbootstrap.steps.certificate import Certificate
from kbootstrap.steps.command import Command
from kbootstrap.steps.deletion import FUNCTIONS
from kbootstrap.steps.delivery import ArtifactFile
from kbootstrap.steps.file import Absent, Directory, File, Link
from kbootstrap.steps.host_files import ReleasedFiles
from kbootstrap.steps.kubeconfig import Kubeconfig
from kbootstrap.steps.originals import SAVE_ORIGINAL
from kbootstrap.steps.package import Packages
from kbootstrap.steps.step import Step
from kbootstrap.steps.sysctl import Sysctls
from kbootstrap.steps.unit import RetiredUnit, Unit, UnitAbsent


class _Dumper(yaml.SafeDumper):
    """Writes multi-line strings as literal blocks, so that files in ConfigMaps diff line by line."""

    def represent_scalar(self, tag: str, value: str, style: str | None = None) -> yaml.ScalarNode:
        return super().represent_scalar(tag, value, "|" if "\n" in value else style)


def host_text(components: Sequence[tuple[str, list[Step]]]) -> str:
    """All steps of a host, in order. Shell functions that many scripts share are abbreviated."""
    parts = [f"##### {name}\n" + "".join(map(step_text, steps)) for name, steps in components]
    text = "".join(parts).replace(shlex.quote(FUNCTIONS), "(the functions of steps/deletion.py)")
    text = text.replace(FUNCTIONS, "(the functions of steps/deletion.py)\n")
    return text.replace(SAVE_ORIGINAL, "(the function save_original)\n")


def step_text(step: Step) -> str:
    """The desired state of a step as text. Raises TypeError for an unknown type of step."""
    match step:
        case File(path) if path == ZIPAPP:
            return f"=== the agent in {path}\n"
        case File(path, content, mode, owner, group):
            content = re.sub(rb'"code": "\w+"', b'"code": "(digest)"', content)
            text = "(key material)\n" if b"-----BEGIN" in content or path.suffix == ".sha256" else content.decode()
            return f"=== file {path} {mode:04o} {owner}:{group}{' secret' if step.secret else ''}\n{text}"
        case Sysctls() | Manifests():
            return step_text(written_file(step))
        case InventoryObjects(entries):
            return "".join(
                f"=== objects of {entry}\n{yaml.dump_all(objects, Dumper=_Dumper, sort_keys=False)}"
                for entry, objects in entries.items()
            )
        case Namespaces(wanted):
            return f"=== namespaces {' '.join(wanted)}\n"
        case Block(path, marker, content):
            return f"=== block {marker} in {path}\n{content}"
        case TemplateBlock(block):
            return f"=== block {block.marker} in {block.path}, if cloud-init uses it\n"
        case Directory(path, mode, owner, group):
            return f"=== directory {path} {mode:04o} {owner}:{group}\n"
        case Link(path, target):
            return f"=== link {path} -> {target}\n"
        case CniPlugin(path, source):
            return f"=== copy {source} to {path}\n"
        case Absent(path):
            return f"=== absent {path}\n"
        case OutdatedCheckpoint(path, policy=policy):
            return f"=== checkpoint {path} of policy {policy}\n"
        case Certificate(spec=spec):
            return f"=== certificate {step.cert_path} {step.key_path} {step.owner}\n{spec}\n"
        case Kubeconfig(path, server_url, spec=spec):
            return f"=== kubeconfig {path} {server_url}\n{spec}\n"
        case ArtifactFile(artifact, path, mode):
            return f"=== deliver {artifact.ref} to {path} {mode:04o}\n"
        case Command(title, script, unless):
            return f"=== command {title}\nunless: {unless}\n{script}\n"
        case Packages(names):
            return f"=== packages {' '.join(names)}\n"
        case Unit(name, inputs, on_change, wait):
            return f"=== unit {name} {on_change}{'' if wait else ' without waiting'}\n" + "".join(
                f"  for {path}\n" for path in inputs
            )
        case RestoreApiservers(seconds):
            return f"=== returned apiservers, within {seconds} s\n"
        case UnitAbsent(name):
            return f"=== no unit {name}\n"
        case RetiredUnit(file, others):
            return f"=== retired {file}\n" + "".join(f"  with {path}\n" for path in others)
        case ImportedImage(artifact, reference):
            return f"=== image {artifact.ref} as {reference}\n"
        case UnpinUnusedImages(wanted):
            return f"=== no images but {' '.join(sorted(wanted))}\n"
        case NodeLabels(node, labels, taints):
            return f"=== node {node} {dict(labels)} {' '.join(map(str, taints))}\n"
        case PruneRegistries():
            return "=== no files of other registries\n"
        case FlagFiles(directory):
            return f"=== no other files in {directory}\n"
        case ReleasedFiles():
            return "=== no former files of the inventory\n"
        case IpvsTable(wanted):
            return f"=== table of IPVS\n{wanted}\n"
        case Uncordon(node):
            return f"=== node {node} not cordoned by a run\n"
        case PodNameServers(path, host):
            return f"=== name servers for pods {path}, else {host}\n"
        case _:
            raise TypeError(f"no text for {step}")


def written_file(step: Step) -> File:
    """The file behind a step that writes one and does more."""
    assert isinstance(step, Sysctls | Manifests)
    return step.file
