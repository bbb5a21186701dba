"""The command lines that are sent to a host.

Every command runs inside a small wrapper, because sshd does not terminate a command whose connection is lost: it would
keep running unattended while a second run starts. The client keeps stdin open for as long as the command should live.
A watchdog in the wrapper reads stdin and kills the command's process group on EOF: after a timeout, when the tool is
killed, or when the connection breaks. (sshd gives each command its own session, and so its own process group.)
Processes that start their own session, as daemons do, are not affected. Only a silent network failure leaves a command
running, until it finishes or sshd notices. The run lock uses the same connection, so it is held just as long and
blocks a second run.

Because the watchdog uses stdin, the command and its input are sent first, with their lengths, and checked for
completeness. The command goes into a variable, and its input into a file that is unlinked before it is written. So a
command never sees partial input, a script cannot consume its own text from stdin, it appears in no process list, and
nothing is left behind after a power failure.

Login shells vary, and some logins have a ForceCommand that quotes incorrectly. The wrapper is therefore a single line
that all of them parse the same way. It has no newline, backslash, single quote or exclamation mark (csh and fish
interpret these even inside single quotes), and it survives being split into words and rejoined.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from kbootstrap.shell import Script, sh
from kbootstrap.transport.mark import Marker

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Directories that a restricted login shell or sudo's secure_path may lack."""

PROMPT = "password for kbootstrap: "
"""The sudo password prompt. A second prompt means that sudo rejected the password."""

LOOPBACK = ("localhost", "127.0.0.1", "::1")

GRACE_SECONDS = 5
"""Seconds between SIGTERM and SIGKILL."""

# Wrapper arguments: $1 is the marker (see mark.py), $2 the no_proxy list, $3 the command's size; $4 and $5 are
# the payload's size and mode.

# The login's HTTP proxy must not be used for traffic between the cluster's hosts.
_ENVIRONMENT = (
    f"export LC_ALL=C PATH={PATH}; umask 022; no_proxy=${{no_proxy:-$NO_PROXY}}; "
    '[ "$no_proxy" = "*" ] || no_proxy=${no_proxy:+$no_proxy,}$2; export no_proxy NO_PROXY="$no_proxy"; '
)

_REQUIRE_MARKER = '[ "$line" = "$1" ] || { echo "the input of the command did not arrive whole" >&2; exit 1; }; '

# An extra line before the marker is a password that sudo turned out not to need.
_READ_COMMAND = (
    '{ echo; echo "$1"; } >&2; echo; echo "$1"; '
    f'read -r line; [ "$line" = "$1" ] || read -r line; {_REQUIRE_MARKER}'
    f'command=$(head -c "$3"); read -r line; {_REQUIRE_MARKER}'
)

_READ_INPUT = (
    "file=$(mktemp -p /run kbootstrap.XXXXXXXX 2>/dev/null) || file=$(mktemp) || exit 1; "
    'exec 4<"$file" 5>"$file"; rm -f "$file"; '
    f'head -c "$4" >&5 || exit 1; read -r line; {_REQUIRE_MARKER}exec 5>&-; '
)

_WATCH = (
    "exec 3<&0 </dev/null; "
    f'{{ read -r line <&3; trap "" TERM; kill -TERM 0; sleep {GRACE_SECONDS}; kill -KILL 0; }} >/dev/null 2>&1 & '
    "exec 3<&-; "
)

# Run in a subshell, so that the command can call exit, and without the wrapper's variables and arguments.
_EVAL = '(unset line file; set --; eval "$command")'

_UNWATCH = "; code=$?; kill -KILL $! 2>/dev/null; "

_WRITE = (
    'code=1; if new=$(mktemp -p "${command%/*}/" ".${command##*/}.XXXXXXXX"); then '
    'none() { rm -f "$new"; exit 1; }; trap none HUP INT TERM; '
    'if head -c "$4" >"$new" && read -r line && [ "$line" = "$1" ] && chmod "$5" "$new" && mv -fT "$new" "$command"; '
    'then code=0; else rm -f "$new"; echo "$command: not written" >&2; fi; fi; '
)

_END = 'echo "$1-end $code" >&2; echo "$1-end $code"; exit $code'

_COMMAND = f"{_ENVIRONMENT}{_READ_COMMAND}{_WATCH}{_EVAL}{_UNWATCH}{_END}"
_COMMAND_WITH_INPUT = f"{_ENVIRONMENT}{_READ_COMMAND}{_READ_INPUT}{_WATCH}{_EVAL} <&4 4<&-{_UNWATCH}{_END}"
_HELD = f'{_ENVIRONMENT}{_READ_COMMAND}sh -c "$command"; code=$?; {_END}'
_FILE = f"{_ENVIRONMENT}{_READ_COMMAND}{_WRITE}{_END}"


class Become(StrEnum):
    """How commands become root: the login is already root, or uses sudo without or with a password."""

    ALREADY = "already"
    SUDO = "sudo"
    SUDO_PASSWORD = "sudo-password"  # noqa: S105 - a method name, not a password


@dataclass(frozen=True, slots=True)
class Invocation:
    """A command line for the login shell, and the data sent on its stdin before and after the payload."""

    line: str
    mark: Marker
    before: bytes
    after: bytes
    password: bytes = field(default=b"", repr=False)
    """The sudo password. Sent first and separately: sudo-rs consumes any input that arrives with it."""


@dataclass(frozen=True, slots=True)
class Shell:
    """A builder of the wrapped command lines (Invocations) that run as root for one SSH login."""

    become: Become = Become.ALREADY
    password: bytes = field(default=b"", repr=False)
    direct: Sequence[str] = ()
    """Addresses, names and CIDRs to add to the login's no_proxy list."""

    def command(self, command: Script) -> Invocation:
        """Build an invocation that runs a command line or script with empty stdin."""
        return self._invoke(_COMMAND, command)

    def command_with_input(self, command: Script, size: int) -> Invocation:
        """Build an invocation that runs a command line with the next `size` bytes as stdin."""
        return self._invoke(_COMMAND_WITH_INPUT, command, size)

    def held(self, command: Script) -> Invocation:
        """Build an invocation whose stdin stays open until the client closes it or the connection ends."""
        return self._invoke(_HELD, command)

    def write(self, path: str, size: int, mode: int) -> Invocation:
        """Build an invocation that writes the next `size` bytes to `path` atomically."""
        return self._invoke(_FILE, path, size, f"{mode:04o}")

    def _invoke(self, wrapper: str, command: str, *payload: int | str) -> Invocation:
        """Build an invocation. `payload` is the payload's size, followed by any other wrapper arguments."""
        mark, content = Marker(), command.encode()
        line = f"{mark.begin}\n".encode()
        arguments = (mark.begin, ",".join((*LOOPBACK, *self.direct)), str(len(content)), *map(str, payload))
        return Invocation(
            line=sh(t"exec {(*self._sudo_prefix(), '/bin/sh', '-c', wrapper, 'sh', *arguments)}"),
            mark=mark,
            before=line + content + line,
            after=line if payload else b"",
            password=self.password + b"\n" if self.become is Become.SUDO_PASSWORD else b"",
        )

    def _sudo_prefix(self) -> Sequence[str]:
        """Return the sudo prefix. It uses env: sudo may be outside a restricted PATH, and must use the C locale."""
        sudo = ("/usr/bin/env", "LC_ALL=C", f"PATH={PATH}", "sudo")
        if self.become is Become.ALREADY:
            return ()
        # -k: do not use or update cached credentials. They are per session, and each command gets a new one.
        return (*sudo, "-n") if self.become is Become.SUDO else (*sudo, "-k", "-S", "-p", PROMPT)
