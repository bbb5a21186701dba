"""The reference CNI plugins in /opt/cni/bin, a directory that kbootstrap shares with the pod network.

They are copies: a symbolic link dangles in a pod that mounts only this directory, and a write to a hard link would
change the delivered binary. A working plugin that something else has put in place of a copy is left alone.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import PurePosixPath
from typing import Any, Self

from kbootstrap.components.binaries import CNI_PLUGINS
from kbootstrap.components.context import HostContext
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.binaries import checksum_path
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.fault import RepairableProblem
from kbootstrap.steps.originals import save_original
from kbootstrap.steps.step import Change, Paths, Step, fingerprint
from kbootstrap.transport.timeouts import scaled

CNI_BIN = PurePosixPath("/opt/cni/bin")
PATHS = tuple(CNI_BIN / name for name in CNI_PLUGINS.names)
_COPIED = STATE_DIR / "cni-plugins"
"""The SHA-256 of every plugin that kbootstrap has copied on this host."""
_RESPONSE_SECONDS = 20


@dataclass(frozen=True, slots=True)
class PluginWorks(Fact[bool]):
    """Whether the plugin at `path` reports its version."""

    path: PurePosixPath

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        """The plugins run at once, since Ubuntu's `timeout` takes up to 0.1 s to notice that a command has ended."""
        version = sh(t"CNI_COMMAND=VERSION GOMAXPROCS=1 timeout {scaled(_RESPONSE_SECONDS)}")  # with fewer threads
        probes = (sh(t"[ -s {fact.path} ] && {version} {fact.path} >/dev/null && echo {fact.path}") for fact in facts)
        return joined(probes, " &\n") + sh(t"\nwait")

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, bool]:
        return {fact: str(fact.path).encode() in output.split() for fact in facts}


FACTS = tuple(map(PluginWorks, PATHS))

LIST_COPIES = sh(t"sha256sum {PATHS} 2>/dev/null | grep -sFf {_COPIED} | cut -d ' ' -f 3")
"""Shell that prints the paths of the plugins that are kbootstrap's."""


@dataclass(frozen=True, slots=True)
class CniPlugin:
    """A step that atomically copies the delivered plugin `source`, whose digest is `sha256`, to `path`.

    It replaces an earlier copy, the link of an earlier release, a broken file, and whatever a new node had before,
    which it saves.
    """

    path: PurePosixPath
    source: PurePosixPath
    sha256: str

    def needs(self) -> Sequence[Fact[Any]]:
        return (PluginWorks(self.path), _may_stay(self))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        if all(facts[fact] for fact in self.needs()):
            return None
        temporary = self.path.with_name(f".{self.path.name}.kbootstrap")
        script = sh(t"""\
mkdir -p {self.path.parent} {_COPIED.parent}
grep -qs {self.sha256} {_COPIED} || echo {self.sha256} >>{_COPIED}
if [ ! -L {CNI_PLUGINS.current} ] && [ -s {self.path} ] && ! sha256sum <{self.path} | grep -qFf {_COPIED}; then
{save_original(self.path)}fi
install -m 0755 {self.source} {temporary}
mv -fT {temporary} {self.path}""")
        return Change(
            title=f"copy {self.source} to {self.path}",
            script=script,
            fingerprint=fingerprint("cni-plugin", self.path, self.sha256),
            paths=frozenset({self.path}),
        )


@cache
def _may_stay(plugin: CniPlugin) -> Succeeds:
    # cmp comes first, since it is much faster than sha256sum.
    return Succeeds(
        sh(t"""\
[ -L {CNI_PLUGINS.current} ] || exit 1
[ ! -L {plugin.path} ] || [ "$(readlink {plugin.path})" != {CNI_PLUGINS.path(plugin.path.name)} ] || exit 1
read -r digest _ <{checksum_path(plugin.source)}
[ "$digest" = {plugin.sha256} ] && cmp -s {plugin.source} {plugin.path} && exit
! sha256sum <{plugin.path} | grep -v {plugin.sha256} | grep -qsFf {_COPIED}""")
    )


def install_plugins(ctx: HostContext) -> Iterator[Step]:
    """Copy the delivered plugins. The `current` link comes last: until it exists, the node counts as new."""
    for path in PATHS:
        artifact = ctx.artifacts[path.name]
        yield CniPlugin(path, CNI_PLUGINS.current.with_name(artifact.ref.version) / path.name, artifact.sha256)
    yield CNI_PLUGINS.activate(ctx)


def host_faults(facts: Facts) -> Iterator[RepairableProblem]:
    """Yield one fault for all plugins that do not run. `CniPlugin` repairs it."""
    if broken := [str(path) for path in PATHS if not facts[PluginWorks(path)]]:
        yield RepairableProblem(f"CNI plugins are missing or do not run: {', '.join(broken)}")
