"""The directory of the local-path volumes. Any user ID can write to a volume, so only its parent protects it."""

from pathlib import PurePosixPath

from kbootstrap.agent.volumes.config import COPIES
from kbootstrap.components.context import HostContext
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.model.cluster import volumes_are_shared, volumes_dir
from kbootstrap.shell import Script, joined, quote, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step

_OWN_ENTRIES = ("pvc-*", "removed-*", ".restoring-*", f"{COPIES}*", "lost+found")
_ANONYMOUS = 65534
"""The user that root becomes on NFS with root squash."""


def is_open(directory: PurePosixPath) -> Succeeds:
    """Return a fact: whether the directory exists, and a user other than root can enter it."""
    path = quote(directory)
    return Succeeds(
        sh(t"{_matches(path, sh(t'-perm /011'))} || {{ {_matches(path, sh(t'! -uid 0'))} && {_is_local(path)}; }}")
    )


def volume_directory(ctx: HostContext) -> list[Step]:
    """Close the directory to all users but root.

    It stays open if it has other files, which a program may need, or if a file server would refuse the change.
    """
    if not ctx.host.is_node or (directory := volumes_dir(ctx.cluster)) is None:
        return []
    path = quote(directory)
    others = joined((sh(t"! -name {name}") for name in _OWN_ENTRIES), " ")
    has_only_volumes = sh(t'[ -z "$(find -H {path} -mindepth 1 -maxdepth 1 {others} -print -quit)" ]')
    # A server that lets root write where only the owner can does not squash it, or squashes it to that owner.
    is_private, is_anonymous = _matches(path, sh(t"! -perm /022")), _matches(path, sh(t"-uid {_ANONYMOUS}"))
    is_ours = sh(t"{{ [ -w {path} ] && {{ {is_private} || {is_anonymous}; }}; }}")
    is_due = sh(t"{{ {is_open(directory).command}; }} && {has_only_volumes} && {{ {_is_local(path)} || {is_ours}; }}")
    if not volumes_are_shared(ctx.cluster):  # a shared one that is missing has not been mounted yet
        is_due = sh(t"[ ! -e {path} ] || {{ {is_due}; }}")
    script = sh(t"mkdir -p {path}\nif {_is_local(path)}; then chown root {path}; fi\nchmod 0700 {path}")
    return [Command(f"close {directory} to all users but root", script, unless=sh(t"! {{ {is_due}; }}"))]


def _matches(path: Script, test: Script) -> Script:
    return sh(t'[ -n "$(find -H {path} -maxdepth 0 {test} 2>/dev/null)" ]')


def _is_local(path: Script) -> Script:
    return sh(t"df --local {path} >/dev/null 2>&1")
