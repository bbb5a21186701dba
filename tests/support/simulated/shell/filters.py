"""Programs that transform text.

sed and awk are this machine's. They see only copies of their input, and may neither open files nor run commands.
"""

import base64
import gzip
import hashlib
import os
import posixpath
import re
import subprocess
from functools import lru_cache
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.simulated.shell.builtin import unescape
from tests.support.simulated.shell.disk import to_bytes, to_text
from tests.support.simulated.shell.programs import PROGRAMS, for_each, joined, lines, options, program
from tests.support.simulated.shell.syntax import Unsupported

_AWK_EFFECTS = re.compile(r"system|getline|ARGV|@|\bprintf?\b[^;}\n]*[>|]")
_CLASSES = {"[:space:]": r"\s", "[:alnum:]": "A-Za-z0-9", "[:digit:]": r"\d", "[:blank:]": r" \t"}

PROGRAMS.update(
    {
        "cat": lambda shell, *names: for_each(shell, options(names, "")[1] or ["-"], shell.read),
        "basename": lambda _, name: posixpath.basename(name.rstrip("/")) + "\n",
        "dirname": lambda _, name: (posixpath.dirname(name) or ".") + "\n",
        "seq": lambda _, last: joined(range(1, int(last) + 1)),
    }
)


def _input(shell, names):
    return "".join(map(shell.read, names or ["-"]))


@lru_cache(maxsize=4096)
def _filter(command, inputs):
    with TemporaryDirectory() as directory:
        names = [str(number) for number in range(len(inputs))]
        for name, text in zip(names, inputs, strict=True):
            Path(directory, name).write_bytes(to_bytes(text))
        done = subprocess.run(
            [*map(to_bytes, command), *names],
            cwd=directory,
            env={"PATH": os.defpath, "LC_ALL": "C"},
            capture_output=True,
            timeout=60,
            check=False,
        )
    if done.stderr:
        raise Unsupported(f"{command}: {done.stderr}")
    return to_text(done.stdout), done.returncode


@program()
def sed(shell, *arguments):
    found, names = options(arguments, "n E|r i e=")
    command = (
        "sed",
        "--sandbox",
        *(f"-{flag}" for flag in "nE" if flag in found),
        "-e",
        found.get("e") or names.pop(0),
    )

    def edit(name):
        text = shell.read(name)
        text = text and _filter(command, (text,))[0]
        return shell.write(name, text) if "i" in found else text

    return for_each(shell, names or ["-"], edit)


@program()
def awk(shell, *arguments):
    found, (text, *operands) = options(arguments, "F= v=", leading=True)
    if _AWK_EFFECTS.search(re.sub(r'"(?:\\.|[^"\\\n])*"', "", text)):
        raise Unsupported(f"awk that may act on this machine: {text}")
    variables = [*lines(found.get("v", "")), *(word for word in operands if re.match(r"\w+=", word))]
    command = ("awk", "-F", found.get("F", " "), *(word for one in variables for word in ("-v", one)), "--", text)
    output, status = _filter(command, (*map(shell.read, [name for name in operands if name not in variables] or "-"),))
    shell.print(output)
    return status


def _regex(pattern, found):
    if "F" in found:
        return re.escape(pattern)
    for name, members in _CLASSES.items():
        pattern = pattern.replace(name, members)
    if "E" in found:
        return pattern
    return re.sub(r"(\\?)([(){}|+?])", lambda sign: ("" if sign[1] else "\\") + sign[2], pattern)


@program()
def grep(shell, *arguments):
    found, names = options(arguments, "q|quiet s v x w i o c l h H E F a z r e= f= m=")
    patterns = lines(shell.read(found["f"])) if "f" in found else (found.get("e") or names.pop(0)).split("\n")
    if {"x", "F"} <= found.keys():
        matches = {*patterns}.__contains__
    else:
        form = "^(?:{})$" if "x" in found else r"\b(?:{})\b" if "w" in found else "{}"
        regex = re.compile(form.format("|".join(_regex(one, found) for one in patterns)), re.I * ("i" in found))
        matches = regex.search
    if "r" in found:
        names += [f"{name}/{inner}" for name in names for inner in shell.disk.below(shell.path(name))]
    end, hits = "\0" if "z" in found else "\n", []

    def search(name):
        rows = [row for row in lines(shell.read(name), end) if bool(matches(row)) != ("v" in found)]
        rows = rows[: int(found.get("m", len(rows)))]
        hits.extend(rows)
        if "q" in found or "l" in found:
            return f"{name}\n" * ("q" not in found and bool(rows))
        rows = [one[0] for row in rows for one in regex.finditer(row)] if "o" in found else rows
        prefix = f"{name}:" if "H" in found or (names[1:] and "h" not in found) else ""
        return joined((f"{prefix}{row}" for row in ([len(rows)] if "c" in found else rows)), end)

    readable = [name for name in names if "s" not in found or shell.disk.find(shell.path(name))]
    is_complete = for_each(shell, readable if names else "-", search) and readable == names
    return bool(hits) if is_complete or (hits and "q" in found) else 2


@program()
def cut(shell, *arguments):
    found, names = options(arguments, "d= f= c=")
    ranges = [part.split("-") for part in (found.get("f") or found["c"]).split(",")]
    parts = [slice(int(ends[0] or 1) - 1, int(ends[-1] or 0) or None) for ends in ranges]
    separator = "" if "c" in found else found.get("d", "\t")

    def select(row):
        items = row.split(separator) if separator else row
        return separator.join(item for part in parts for item in items[part]) if separator in row else row

    return joined(map(select, lines(_input(shell, names))))


@program()
def head(shell, *arguments):
    found, names = options(arguments, "n|lines= c=")
    text = _input(shell, names)
    return text[: int(found["c"])] if "c" in found else "".join(re.findall(r".*\n|.+", text)[: int(found["n"])])


@program()
def tail(shell, *arguments):
    found, names = options(arguments, "n|lines= c=")
    text, count = _input(shell, names), found.get("c") or found["n"]
    items = text if "c" in found else re.findall(r".*\n|.+", text)
    return "".join(items[int(count) - 1 if count[0] == "+" else -int(count) :])


@program()
def tr(shell, *arguments):
    found, sets = options(arguments, "d")
    sets = ["", ""] * ("d" in found) + [*map(unescape, sets)]
    return shell.read().translate(str.maketrans(*sets))


@program()
def sort(shell, *arguments):
    found, names = options(arguments, "u r n|V")
    rows = lines(_input(shell, names))
    key = (lambda row: [*map(int, re.findall(r"\d+", row))]) if "n" in found else None
    return joined(sorted({*rows} if "u" in found else rows, key=key, reverse="r" in found))


@program()
def paste(shell, *arguments):
    found, names = options(arguments, "s d=")
    return found["d"].join(lines(_input(shell, names))) + "\n"


@program()
def wc(shell, unit):
    text = shell.read()
    return joined([{"-l": text.count("\n"), "-c": len(text), "-w": len(text.split())}[unit]])


@program()
def cmp(shell, *arguments):
    first, second = map(shell.read, options(arguments, "s")[1])
    return first == second


@program()
def _base64(shell, *arguments):
    found, names = options(arguments, "d|decode w|wrap=")
    convert = base64.b64decode if "d" in found else base64.b64encode if "w" in found else base64.encodebytes
    return to_text(convert(to_bytes(_input(shell, names))))


@program()
def _gzip(shell, *arguments):
    options(arguments, "1")
    return to_text(gzip.compress(to_bytes(shell.read()), 1, mtime=0))


def digest(text):
    return hashlib.sha256(to_bytes(text)).hexdigest()


@program()
def sha256sum(shell, *arguments):
    found, names = options(arguments, "c|check quiet status strict")
    if "c" in found:
        return all(digest(shell.read(row[66:])) == row[:64] for row in lines(_input(shell, names)))
    return for_each(shell, names or "-", lambda name: f"{digest(shell.read(name))}  {name}\n")


@program()
def dd(shell, *arguments):
    found = dict(word.split("=") for word in arguments)
    if "of" in found:
        raise Unsupported(f"dd {arguments}")
    size = int(found["bs"])
    return shell.read(found["if"])[size * int(found["skip"]) :][: size * int(found["count"])]
