"""Checks once, after connecting, that the SSH user can become root, and explains sudo and login failures."""

from collections.abc import Callable, Sequence

from kbootstrap.errors import Unreachable
from kbootstrap.model.cluster import Sudo
from kbootstrap.shell import sh
from kbootstrap.transport.process import ProcessOutcome
from kbootstrap.transport.shell import Become, Invocation, Shell

type _Diagnosis = tuple[tuple[str, ...], tuple[str, str]]
"""Phrases to look for in the output, and the corresponding message and hint."""


def root_shell(
    host: str, user: str, sudo: Sudo, password: str | None, execute: Callable[[Invocation], ProcessOutcome]
) -> Shell:
    """Return the shell that runs commands as root for `user`. Raises Unreachable, with a hint.

    `execute` runs an invocation over the connection. The root user needs neither sudo nor verification.
    """
    if user == "root":
        return Shell()
    shell = _shell(host, sudo, password)
    outcome = execute(shell.command(sh(t"id -u")))
    if outcome.stdout.strip() == b"0":
        return shell
    output = outcome.output.replace(password, "***") if password else outcome.output
    if sudo is Sudo.NONE:
        diagnosis = _NOT_ROOT if outcome.begun else diagnose_login(output)
    else:
        diagnosis = _diagnose(output, _SUDO_ERRORS) or _UNKNOWN
    message, hint = (text.format(user=user) for text in diagnosis)
    raise Unreachable(message, host=host, output=output or None, hint=hint)


def _shell(host: str, sudo: Sudo, password: str | None) -> Shell:
    match sudo:
        case Sudo.NONE:
            return Shell()
        case Sudo.NOPASSWD:
            return Shell(Become.SUDO)
        case Sudo.PASSWORD:
            if not password or "\n" in password:
                raise Unreachable(
                    "sudo requires a password, but no usable password was provided",
                    host=host,
                    hint="provide the password as one non-empty line, from a prompt, an environment variable or a file",
                )
            return Shell(Become.SUDO_PASSWORD, password.encode())


def diagnose_login(output: str) -> tuple[str, str]:
    """Return the message and hint for a login that does not start commands. Both contain a `{user}` placeholder."""
    return _diagnose(output, _LOGIN_ERRORS) or _NO_COMMANDS


def _diagnose(output: str, diagnoses: Sequence[_Diagnosis]) -> tuple[str, str] | None:
    text = output.lower()
    return next((diagnosis for words, diagnosis in diagnoses if any(word in text for word in words)), None)


_NO_COMMANDS = (
    "the login shell of {user} does not run commands",
    "`ssh {user}@HOST true` must exit immediately without an error: check the login shell (`getent passwd {user}`) and"
    " profile. Any shell that supports `exec` works",
)
_LOGIN_ERRORS: tuple[_Diagnosis, ...] = (
    (
        ("password has expired", "password is expired", "required to change your password"),
        (
            "the password of {user} has expired: the login does not run commands until it is changed",
            "`ssh {user}@HOST` prompts for a new one; or on the host: passwd {user}",
        ),
    ),
    (("restricted", "not available"), _NO_COMMANDS),
)
_NOT_ROOT = (
    "the login user {user} is not root",
    "set `sudo: nopasswd` or `sudo: password` for this host, or log in as root",
)
_UNKNOWN = ("{user} cannot become root through sudo", "log in manually and try: sudo id -u")
_SUDO_ERRORS: tuple[_Diagnosis, ...] = (
    *_LOGIN_ERRORS,
    (
        ("must have a tty", "no tty present"),
        ("sudo requires a terminal (requiretty)", "add to its sudoers: Defaults:{user} !requiretty"),
    ),
    (
        ("not in the sudoers", "may not run sudo", "not allowed to execute", "i'm afraid i can't do that"),
        ("{user} is not allowed to run all commands with sudo", "add to its sudoers: {user} ALL=(ALL) ALL"),
    ),
    (
        ("incorrect password", "try again", "no password was provided"),
        (
            "sudo rejected the password of {user}",
            "provide the correct password at the prompt, or in the environment variable or file set by `sudo_password`",
        ),
    ),
    (
        ("password is required", "authentication is required"),
        ("sudo requires a password", "set `sudo: password`, or add to its sudoers: {user} ALL=(ALL) NOPASSWD: ALL"),
    ),
    (
        ("not found", "no such file"),
        ("sudo is not installed on the host", "install sudo, or log in as root"),
    ),
)
"""The phrases are those that sudo prints in the C locale."""
