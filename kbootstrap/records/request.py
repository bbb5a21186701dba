"""What an operation is asked to do, and what it needs before it can plan."""

from dataclasses import dataclass
from enum import StrEnum
from itertools import takewhile

from kbootstrap.errors import Command


class Kind(StrEnum):
    """The kinds of operation. The values are stored on the hosts, and begin with the name of the command.

    A run takes over an unfinished one of its kind, so commands share a kind only if each makes the other obsolete.
    """

    UP = "up"
    PLAYBOOK = "playbook run"
    UPGRADE = "upgrade"
    PATCH = "patch"
    REBOOT = "reboot"
    NODE_DRAIN = "node drain"
    NODE_FENCE = "node fence"
    NODE_RESUME = "node resume"
    NODE_REMOVE = "node remove"
    NODE_REPLACE = "node replace"
    RENEW = "certs renew"
    RENEW_SCHEDULED = "certs renew --scheduled"
    ROTATE = "rotate"
    RESTORE = "restore"
    RESTORE_UNDO = "restore --undo"
    RESTORE_OBJECTS = "restore --namespace"
    RECOVER = "recover"
    ADOPT = "adopt"
    ADOPT_UNDO = "adopt --undo"
    RESET = "reset"
    RESET_HOSTS = "reset --limit"
    ETCD = "etcd"
    REGISTRY = "registry"
    BACKUP_SETUP = "backup schedule"
    BACKUP = "backup"
    ACCESS = "access"
    DRILL = "drill"
    ABANDON = "resume --abandon"
    UNKNOWN = "unknown"
    """Stands for the operations of a record that cannot be read."""

    @property
    def command(self) -> str:
        """The first word of the commands that start such an operation."""
        return self.partition(" ")[0]

    @property
    def is_recorded(self) -> bool:
        """Whether an interruption leaves something to resume. The others are atomic, or the hosts undo them."""
        return self not in (Kind.BACKUP, Kind.ACCESS, Kind.DRILL)


@dataclass(frozen=True, slots=True)
class Request:
    """What the user has asked for."""

    kind: Kind
    title: str = ""
    """The operation's name in the journal and the lock, if its kind does not say enough."""
    hosts: tuple[str, ...] = ()
    """The hosts that it is about. The default is those of its limit; without a limit, the whole cluster."""
    target: str = ""
    """What the command has resolved to and a resumed run must keep, such as a version or a backup."""
    arguments: Command = ()
    """The command that resumes it, if that is not the user's own."""
    rollback: Command = ()
    """The command that reverts it while it is unfinished, if there is one."""
    renamed_from: str = ""
    """The cluster's former name, if the inventory renames it on purpose."""
    reverts: bool = False
    """Whether the inventory is older than the cluster on purpose."""


def request_of(command: Command) -> Request | None:
    """Return the request of a command, with the hosts of a `node` command; None if it starts no operation."""
    kinds = (kind for kind in Kind if command[:1] == (kind.command,) and {*kind.split()} <= {*command})
    if (kind := max(kinds, key=len, default=None)) is None:
        return None
    hosts = takewhile(lambda word: not word.startswith("-"), command[2:]) if kind.command == "node" else ()
    return Request(kind, hosts=tuple(hosts), arguments=command)
