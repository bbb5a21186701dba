"""Run parsed shell. Everything is sequential: a pipe's commands and background jobs run one after another."""

import glob
import re
from contextlib import suppress
from fnmatch import fnmatchcase

from tests.support.simulated.shell.disk import Entry
from tests.support.simulated.shell.syntax import Unsupported, parse

MAX_ITERATIONS = 2000
_WILDCARD = re.compile(r"[*?]|\[.+\]")
_SEPARATORS = re.compile(r"[ \t\n]+")


class Jump(Exception):
    """`exit`, `return`, `break` or `continue`, with its number."""

    def __init__(self, kind, number):
        self.kind, self.number = kind, number


class Blocked(Exception):
    """A command does not return: it is a daemon, or reads an input that stays open. `rest` follows when it ends."""

    def __init__(self, *command):
        super().__init__(*command)
        self.rest = []


class Stream:
    """A pipe, or a file that is open for reading."""

    def __init__(self, text=""):
        self.text = text

    def write(self, text):
        self.text += text

    def read(self):
        text, self.text = self.text, ""
        return text


class OpenInput(Stream):
    def read(self):
        raise Blocked


class _OpenFile(Stream):
    def __init__(self, shell, path, text):
        self.shell, self.path, self.text = shell, path, text

    def write(self, text):
        self.text += text
        if self.shell.disk.find(self.path):
            self.shell.write(self.path, self.text)


class Shell:
    """A shell process. `host` has a `disk`, the time `now`, `sleep(seconds)` and `program(shell, name)`."""

    def __init__(self, host, stdin=None):
        self.host, self.disk = host, host.disk
        self.variables, self.functions, self.arguments = {"$": "2", "0": "sh", "!": "3"}, {}, []
        self.streams = {0: stdin or Stream(), 1: Stream(), 2: Stream()}
        self.directory, self.umask, self.status = "/", 0o022, 0
        self.options, self.in_condition, self.on_exit = frozenset(), False, ""

    def fork(self, streams=None):
        child = Shell.__new__(Shell)
        child.__dict__.update(self.__dict__)
        child.variables, child.functions, child.on_exit = {**self.variables}, {**self.functions}, ""
        child.streams = self.streams | (streams or {})
        return child

    def finish(self, tree):
        """Run commands as the whole life of this process; return its exit code."""
        try:
            status = self.run(tree)
        except Jump as jump:
            status = self.status = jump.number
        trap, self.on_exit = self.on_exit, ""
        if trap:
            self.finish(parse(trap))
        return status

    def script(self, text, arguments=()):
        """Run a script in a new process, which inherits all variables."""
        child = self.fork()
        child.functions, child.options, child.in_condition = {}, frozenset(), False
        child.variables["0"], *child.arguments = arguments or ["sh"]
        return child.finish(parse(text))

    def call(self, name, *arguments):
        """Run a program. It returns its exit code, whether it succeeded, or its output; or raises OSError."""
        program = self.host.program(self, name)
        if program is None:
            self.streams[2].write(f"sh: {name}: not found\n")
            return 127
        try:
            result = program(self, *arguments)
        except OSError as error:
            self.streams[2].write(f"{name.rpartition('/')[2]}: {error}\n")
            return 1
        if isinstance(result, str):
            return self.print(result) or 0
        return int(not result) if isinstance(result, bool) else result or 0

    def print(self, text):
        self.streams[1].write(text)

    def path(self, name):
        return name if name.startswith("/") else f"{self.directory}/{name or '<empty>'}"

    def entry(self, name, follow=True):
        if entry := self.disk.find(self.path(name), follow):
            return entry
        raise OSError(f"{name}: No such file or directory")

    def read(self, name="-"):
        if name.startswith("/dev/fd/"):
            return self.streams[int(name[8:])].text
        return self.streams[0].read() if name == "-" else str(self.entry(name).data)

    def write(self, name, data):
        path = self.disk.resolve(self.path(name))
        entry = self.disk.get(path) or Entry("f", mode=0o666 & ~self.umask)
        if entry.kind != "f":
            raise OSError(f"{name}: Is a directory")
        self.disk.create(path, entry._replace(data=data, modified=self.host.now))

    def run(self, tree):
        self.status = getattr(self, "_" + tree[0])(*tree[1:])
        if self.status and "e" in self.options and not self.in_condition and tree[0] in ("simple", "pipe", "subshell"):
            raise Jump("exit", self.status)
        return self.status

    def _succeeds(self, tree):
        outer, self.in_condition = self.in_condition, True
        try:
            return self.run(tree) == 0
        finally:
            self.in_condition = outer

    def _sequence(self, commands):
        status, remaining = 0, iter(commands)
        try:
            for command in remaining:
                status = self.run(command)
        except Blocked as blocked:
            blocked.rest += remaining
            raise
        return status

    def _chain(self, both, first, second):
        return self.run(second) if self._succeeds(first) == both else self.status

    def _not(self, command):
        return int(self._succeeds(command))

    def _background(self, command):
        with suppress(Blocked):
            self._subshell(command)
        return 0

    def _subshell(self, body):
        return self.fork().finish(body)

    def _pipe(self, commands):
        source = self.streams[0]
        for command in commands[:-1]:
            self.fork({0: source, 1: (source := Stream())}).finish(command)
        return self.fork({0: source}).finish(commands[-1])

    def _function(self, name, body):
        self.functions[name] = body
        return 0

    def _if(self, condition, body, otherwise):
        return self.run(body if self._succeeds(condition) else otherwise)

    def _case(self, subject, branches):
        text = self._string(subject)
        for patterns, body in branches:
            if any(fnmatchcase(text, self._pattern(pattern)) for pattern in patterns):
                return self.run(body)
        return 0

    def _for(self, name, words, body):
        return self._loop((self.variables.update({name: value}) for value in self._fields(words)), body)

    def _while(self, wanted, condition, body):
        return self._loop(iter(lambda: self._succeeds(condition), not wanted), body)

    def _loop(self, rounds, body):
        status = 0
        for number, _ in enumerate(rounds):
            if number > MAX_ITERATIONS:
                raise Unsupported(f"a loop that does not end: {body}")
            try:
                status = self.run(body)
            except Jump as jump:
                if jump.kind in ("exit", "return"):
                    raise
                if jump.number > 1:
                    raise Jump(jump.kind, jump.number - 1) from None
                status = 0
                if jump.kind == "break":
                    break
        return status

    def _redirected(self, body, redirects):
        outer = self.streams
        try:
            return self.run(body) if self._open(redirects) else 2
        finally:
            self.streams = outer

    def _open(self, redirects):
        self.streams = {**self.streams}
        try:
            for number, operator, word in redirects:
                self.streams[number] = self._stream(operator, self._string(word))
        except OSError as error:
            self.streams[2].write(f"sh: {error}\n")
            return False
        return True

    def _stream(self, operator, target):
        if operator == "<<":
            return Stream(target)
        if target in ("/dev/null", "-") or target.startswith("/proc/self/"):
            return Stream()
        if operator in (">&", "<&"):
            return self.streams[int(target)]
        if operator == "<":
            return Stream(self.read(target))
        text = "" if operator == ">" else self.disk.text(self.path(target))
        self.write(target, text)
        return _OpenFile(self, self.path(target), text)

    def _simple(self, assignments, words, redirects):
        self.substituted = 0
        fields, outer = self._fields(words), self.streams
        former = {name: self.variables.get(name) for name, _ in assignments if fields}
        for name, word in assignments:
            self.variables[name] = self._string(word)
        try:
            if redirects and not self._open(redirects):
                return 2
            if fields == ["exec"]:
                outer = self.streams
                return 0
            if not fields:
                return self.substituted
            return self._call_function(*fields) if fields[0] in self.functions else self.call(*fields)
        finally:
            self.streams = outer
            self.variables.update(former)

    def _call_function(self, name, *arguments):
        outer, self.arguments = self.arguments, [*arguments]
        try:
            return self.run(self.functions[name])
        except Jump as jump:
            if jump.kind != "return":
                raise
            return jump.number
        finally:
            self.arguments = outer

    def _fields(self, words):
        """Expand words, split what is unquoted, and match wildcards."""
        fields = []
        for word in words:
            if len(word) == 1 and word[0][0] == "text" and (word[0][1] or not _WILDCARD.search(word[0][2])):
                fields.append(word[0][2])
                continue
            split = [[]]
            for part in word:
                if part[:4] == ("variable", True, "@", ""):
                    pieces = self.arguments
                else:
                    pieces = [self._value(part)] if part[1] else _SEPARATORS.split(self._value(part))
                for number, piece in enumerate(pieces):
                    split += [[]] if number else []
                    split[-1] += [(piece, part[1])] if piece or part[1] else []
            for pieces in filter(None, split):
                is_wild = any(not quoted and _WILDCARD.search(text) for text, quoted in pieces)
                matches = is_wild and "f" not in self.options and self.disk.glob(_pattern(pieces), self.directory)
                fields += matches or ["".join([text for text, _ in pieces])]
        return fields

    def _string(self, word):
        return "".join(map(self._value, word))

    def _pattern(self, word):
        return _pattern((self._value(part), part[1]) for part in word)

    def _value(self, part):
        kind = part[0]
        if kind == "text":
            return part[2]
        if kind == "variable":
            return self._variable(*part[2:])
        if kind == "arithmetic":
            return self._arithmetic(self._string(part[2]))
        self.substituted = self.fork({1: (output := Stream())}).finish(part[2])
        return output.text.rstrip("\n")

    def _arithmetic(self, text):
        text = re.sub(r"[A-Za-z_]\w*", lambda name: self.variables.get(name[0]) or "0", text)
        if not re.fullmatch(r"[-+*/%()<>&\d\s]+", text):
            raise Unsupported(f"the arithmetic {text}")
        return str(int(eval(text.replace("/", "//").strip())))

    def _variable(self, name, operator, operand):
        value = self.variables.get(name)
        if name in "@*#?":
            value = {"#": str(len(self.arguments)), "?": str(self.status)}.get(name, " ".join(self.arguments))
        elif name.isdigit() and 0 < int(name) <= len(self.arguments):
            value = self.arguments[int(name) - 1]
        is_set = bool(value) if ":" in operator else value is not None
        if operator.endswith("+"):
            return self._string(operand) if is_set else ""
        if not is_set and operator.endswith(("-", "=")):
            value = self._string(operand)
            self.variables.update({name: value} if "=" in operator else {})
        elif not is_set and ("u" in self.options or "?" in operator):
            self.streams[2].write(f"sh: {name}: parameter not set\n")
            raise Jump("exit", 2)
        value = value or ""
        if operator.startswith(("#", "%")):
            pattern, cuts = self._pattern(operand), range(len(value) + 1)
            for cut in cuts if operator in ("#", "%%") else reversed(cuts):
                removed, kept = (value[:cut], value[cut:])[:: 1 if "#" in operator else -1]
                if fnmatchcase(removed, pattern):
                    return kept
        return str(len(value)) if operator == "length" else value


def _pattern(pieces):
    return "".join(glob.escape(text) if quoted else text for text, quoted in pieces)
