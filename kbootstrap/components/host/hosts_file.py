"""kbootstrap's block in /etc/hosts, and in the template from which cloud-init may regenerate that file."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.steps.block import Block
from kbootstrap.steps.step import Change, Paths, Step

HOSTS_FILE = PurePosixPath("/etc/hosts")
TEMPLATES = tuple(PurePosixPath(f"/etc/cloud/templates/hosts.{family}.tmpl") for family in ("debian", "redhat"))
"""With `manage_etc_hosts: true`, which Proxmox sets, cloud-init renders one of these to /etc/hosts at every boot."""


@dataclass(frozen=True, slots=True)
class TemplateBlock:
    """A step that keeps a block in a cloud-init template, if the file `rendered` is generated from it.

    The header of a generated file names its template. Every cloud image has the templates, and most do not use them.
    """

    block: Block
    rendered: PurePosixPath = HOSTS_FILE

    def needs(self) -> Sequence[Fact[Any]]:
        return (*self.block.needs(), PathState(self.rendered))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        template, rendered = (facts[PathState(path)].followed for path in (self.block.path, self.rendered))
        is_used = template.kind == "file" and str(self.block.path).encode() in rendered.content
        return self.block.diff(facts, touched) if is_used or self.block.marker.encode() in template.content else None


def host_entries(lines: str) -> list[Step]:
    """Keep `lines` in /etc/hosts, also across a boot. Empty `lines` remove them."""
    templates = (TemplateBlock(Block(path, "kbootstrap", lines)) for path in TEMPLATES)
    return [*templates, Block(HOSTS_FILE, "kbootstrap", lines)]
