"""The shell's own commands, and programs that run other programs."""

import operator
import re
from datetime import UTC, datetime
from functools import partial

from tests.support.simulated.shell.interpreter import Jump
from tests.support.simulated.shell.programs import PROGRAMS, lines, options, program
from tests.support.simulated.shell.syntax import Unsupported, parse

_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "\\": "\\"}


def unescape(text):
    return re.sub(r"\\([0-7]{1,3}|[ntr\\])", lambda found: _ESCAPES.get(found[1]) or chr(int(found[1], 8)), text)


def _jump(kind, shell, number=None):
    raise Jump(kind, int(number or (shell.status if kind in ("exit", "return") else 1)))


PROGRAMS.update({kind: partial(_jump, kind) for kind in ("exit", "return", "break", "continue")})
PROGRAMS.update(dict.fromkeys((":", "true", "wait", "sync", "renice"), lambda *_: 0))
PROGRAMS.update(
    {
        "false": lambda *_: 1,
        "echo": lambda _, *words: unescape(" ".join(words)) + "\n",
        "eval": lambda shell, *words: shell.run(parse(" ".join(words))),
        ".": lambda shell, name: shell.run(parse(shell.read(name))),
        "[": lambda shell, *words: _test(shell, *words[:-1]),
        "unset": lambda shell, *names: shell.variables.update(dict.fromkeys(names)),
        "sleep": lambda shell, seconds: shell.host.sleep(float(seconds)),
    }
)


@program()
def _exec(shell, *command):
    raise Jump("exit", shell.call(*command))


@program("export", "readonly", "local")
def export(shell, *words):
    shell.variables.update(word.split("=", 1) for word in words if "=" in word)


@program()
def _set(shell, first, *rest):
    if first == "--":
        shell.arguments = [*rest]
    else:
        shell.options = shell.options | {*first} if first[0] == "-" else shell.options - {*first}


@program()
def shift(shell, count="1"):
    shell.arguments = shell.arguments[int(count) :]


@program()
def cd(shell, name):
    shell.entry(name)
    shell.directory = shell.disk.resolve(shell.path(name))


@program()
def umask(shell, mask):
    shell.umask = int(mask, 8)


@program()
def trap(shell, action, *signals):
    if "EXIT" in signals:
        shell.on_exit = action.removeprefix("-")


@program()
def read(shell, *arguments):
    _, names = options(arguments, "r")
    line, newline, shell.streams[0].text = shell.read().partition("\n")
    separator = shell.variables.get("IFS")
    values = [line] if separator == "" else line.strip(" \t").split(separator, len(names) - 1)
    shell.variables.update(zip(names, values + [""] * len(names), strict=False))
    return bool(newline)


@program()
def printf(_shell, form, *arguments):
    rest, pieces, output = [*reversed(arguments)], re.split(r"(%[-\d.]*[sbdx%])", unescape(form)), ""
    while True:
        for number, piece in enumerate(pieces):
            if number % 2 == 0 or piece == "%%":
                output += piece[number % 2 :]
                continue
            value = rest.pop() if rest else ""
            output += unescape(value) if piece == "%b" else piece % (value if piece[-1] == "s" else int(value or 0))
        if not rest or len(rest) == len(arguments):
            return output


@program()
def _test(shell, *words):
    match words:
        case [left, "=" | "!=" as sign, right]:
            return (left == right) == (sign == "=")
        case ["!", *rest]:
            return not _test(shell, *rest)
        case [left, "-eq" | "-ne" | "-lt" | "-le" | "-gt" | "-ge" as sign, right]:
            return bool(left and right) and getattr(operator, sign[1:])(int(left), int(right))
        case [left, "-ef", right]:
            first, second = (shell.disk.resolve(shell.path(name)) for name in (left, right))
            return first == second and first in shell.disk
        case ["-n" | "-z" as sign, text]:
            return bool(text) == (sign == "-n")
        case ["-f" | "-d" | "-L" as sign, name]:
            return shell.disk.kind(shell.path(name), follow=sign != "-L") == sign[1].lower()
        case ["-e" | "-r" | "-w" | "-s" | "-x" | "-S" as sign, name]:
            entry = shell.disk.find(shell.path(name))
            return bool(entry and {"-s": entry.data or entry.kind == "d", "-x": entry.mode & 0o111}.get(sign, True))
        case [] | [_]:
            return any(words)
    raise Unsupported(f"test {words}")


@program()
def command(shell, first, *rest):
    if first != "-v":
        return shell.call(first, *rest)
    return f"{rest[0]}\n" if shell.host.program(shell, rest[0]) else 127


@program("sh", "bash")
def sh(shell, *arguments):
    found, rest = options(arguments, "c e u", leading=True)
    prefix = "set -e\n" * ("e" in found)
    if "c" in found:
        return shell.script(prefix + rest[0], rest[1:])
    return shell.script(prefix + shell.read(*rest[:1]), rest)


@program()
def timeout(shell, *arguments):
    return shell.call(*options(arguments, "k|kill-after= s|signal= foreground", leading=True)[1][1:])


@program("nice", "ionice", "setsid", "nohup", "env")
def nice(shell, *arguments):
    child, (_, words) = shell.fork(), options(arguments, "n= c= p= w|wait", leading=True)
    while words and "=" in words[0]:
        export(child, words.pop(0))
    return child.call(*words) if words else 0


@program()
def xargs(shell, *arguments):
    found, words = options(arguments, "r|no-run-if-empty 0 d= n|max-args= P|max-procs=", leading=True)
    end = "\0" if "0" in found else unescape(found.get("d", ""))
    items = lines(shell.read(), end) if end else shell.read().split()
    size = int(found.get("n", len(items) + 1))
    starts = range(0, len(items) or "r" not in found, size)
    return 123 if sum(shell.call(*words, *items[start : start + size]) for start in starts) else 0


@program()
def date(shell, *arguments):
    _, [form] = options(arguments, "u|utc")
    now = shell.host.now
    form = form[1:].replace("%s", str(int(now))).replace("%N", f"{int(now % 1 * 1e9):09}")
    return f"{datetime.fromtimestamp(now, UTC):{form}}\n"
