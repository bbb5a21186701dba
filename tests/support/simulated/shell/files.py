"""Programs that list and change files."""

import posixpath
import re
import tarfile
from fnmatch import fnmatchcase
from functools import lru_cache
from itertools import count

from tests.support.simulated.shell.builtin import unescape
from tests.support.simulated.shell.disk import Entry, to_text
from tests.support.simulated.shell.programs import for_each, joined, options, program
from tests.support.simulated.shell.syntax import Unsupported


def _update(shell, name, **attributes):
    shell.disk[shell.disk.resolve(shell.path(name))] = shell.entry(name)._replace(**attributes)


@program()
def mkdir(shell, *arguments):
    found, names = options(arguments, "p|parents m|mode=")
    for name in names:
        if not shell.disk.find(shell.path(name)):
            shell.disk.make_directories(shell.path(name), 0o777 & ~shell.umask)
            if "m" in found:
                chmod(shell, found["m"], name)
        elif "p" not in found:
            raise OSError(f"{name}: File exists")


@program()
def chmod(shell, mode, *names):
    return for_each(shell, names, lambda name: _update(shell, name, mode=int(mode, 8)))


@program()
def chown(shell, *arguments):
    found, (who, *names) = options(arguments, "R")
    names += [f"{name}/{inner}" for name in names if "R" in found for inner in shell.disk.below(shell.path(name))]
    owners = dict(zip(("owner", "group"), who.split(":"), strict=False))
    return for_each(shell, names, lambda name: _update(shell, name, **owners))


@program()
def touch(shell, *names):
    return for_each(shell, names, lambda name: shell.write(name, shell.disk.text(shell.path(name))))


@program()
def rm(shell, *arguments):
    found, names = options(arguments, "r f one-file-system")

    def remove(name):
        if "f" not in found:
            shell.entry(name, follow=False)
        if "r" not in found and shell.disk.kind(shell.path(name), follow=False) == "d":
            raise OSError(f"{name}: Is a directory")
        shell.disk.remove(shell.path(name))

    return for_each(shell, names, remove)


@program()
def rmdir(shell, *names):
    def remove(name):
        if shell.entry(name, follow=False).kind != "d" or shell.disk.below(shell.path(name)):
            raise OSError(f"{name}: Directory not empty")
        shell.disk.remove(shell.path(name))

    return for_each(shell, names, remove)


def _destinations(shell, found, names):
    target = shell.path(found.get("t") or names.pop())
    if "T" in found or shell.disk.kind(target) != "d":
        return dict.fromkeys(names, target)
    return {name: f"{target}/{name if 'parents' in found else posixpath.basename(name)}" for name in names}


@program()
def mv(shell, *arguments):
    found, names = options(arguments, "f T|no-target-directory backup")
    for name, target in _destinations(shell, found, names).items():
        shell.entry(name, follow=False)
        if "backup" in found and shell.disk.find(target, follow=False):
            mv(shell, "-T", "--backup", target, f"{target}.~1~")
        if len(shell.disk.tree(target)) > 1:
            raise OSError(f"{target}: Directory not empty")
        for suffix, entry in shell.disk.tree(shell.path(name)).items():
            shell.disk.create(target + suffix, entry)
        shell.disk.remove(shell.path(name))


@program()
def cp(shell, *arguments):
    found, names = options(arguments, "a|archive|R|r p|preserve f T parents remove-destination sparse reflink")
    for name, target in _destinations(shell, found, names).items():
        source = shell.entry(name, follow="a" not in found)
        if "parents" in found:
            shell.disk.make_directories(posixpath.dirname(target))
        source = source if "p" in found else source._replace(modified=shell.host.now)
        for suffix, entry in (shell.disk.tree(shell.path(name)) if "a" in found else {"": source}).items():
            shell.disk.create(target + suffix, entry)


@program()
def install(shell, *arguments):
    found, names = options(arguments, "d D m|mode= o|owner= g|group= t|target-directory=")
    permissions = {"mode": int(found.get("m", "755"), 8), "owner": found.get("o", "root")}
    if "d" in found:
        return for_each(shell, names, lambda name: shell.disk.put(shell.path(name), "", "d", **permissions))
    for name, target in _destinations(shell, found, names).items():
        shell.disk.put(target, shell.read(name), modified=shell.host.now, **permissions)
    return 0


@program()
def ln(shell, *arguments):
    found, (target, name) = options(arguments, "s f T n")
    shell.disk.create(shell.path(name), Entry("l", target, 0o777) if "s" in found else shell.entry(target))


@program()
def readlink(shell, *arguments):
    found, names = options(arguments, "f|e|m")
    if found:
        return realpath(shell, *names)
    links = [shell.entry(name, False).data for name in names if shell.disk.kind(shell.path(name), False) == "l"]
    shell.print(joined(links))
    return len(links) == len(names)


@program()
def realpath(shell, *arguments):
    return joined(shell.disk.resolve(shell.path(name)) for name in options(arguments, "m")[1])


@program()
def mktemp(shell, *arguments):
    found, names = options(arguments, "d p=")
    template = posixpath.join(found.get("p", "" if names else "/tmp"), *names or ["tmp.X"]).rstrip("X")
    name = next(name for number in count() if not shell.disk.find(shell.path(name := f"{template}{number:04}")))
    shell.disk.create(shell.path(name), Entry("d", mode=0o700) if "d" in found else Entry("f", mode=0o600))
    return f"{name}\n"


@program()
def ls(shell, *arguments):
    found, names = options(arguments, "d A 1 t l")

    def listing(name):
        entry = shell.entry(name, follow=False)
        if "l" in found:
            return f"{entry.kind} {name}" + f" -> {entry.data}" * (entry.kind == "l") + "\n"
        if "d" in found or shell.disk.kind(shell.path(name)) != "d":
            return f"{name}\n"
        return joined(inner for inner in shell.disk.names(shell.path(name)) if "A" in found or inner[0] != ".")

    def order(name):
        return (-(shell.disk.find(shell.path(name)) or Entry("")).modified if "t" in found else 0, name)

    return for_each(shell, sorted(names or ["."], key=order), listing)


@lru_cache(maxsize=8192)
def _describe(form, name, entry):
    """Fill in the directives of `stat` and of `find -printf`, which do not collide where scripts use them."""
    values = {
        **dict.fromkeys("np", name),
        **dict.fromkeys("am", f"{entry.mode:o}"),
        **dict.fromkeys("YZ", int(entry.modified)),
        "s": len(str(entry.data)),
        "U": entry.owner,
        "G": entry.group,
        "y": entry.kind,
        "T@": entry.modified,
        "l": entry.data if entry.kind == "l" else "",
        "f": posixpath.basename(name),
    }
    return re.sub(r"%(T@|\w)", lambda directive: str(values[directive[1]]), form)


@program()
def stat(shell, *arguments):
    found, names = options(arguments, "c|format= L|dereference")
    return for_each(shell, names, lambda name: _describe(found["c"] + "\n", name, shell.entry(name, "L" in found)))


@program()
def du(shell, *arguments):
    _, names = options(arguments, "H s|summarize k b|bytes x")
    return for_each(shell, names, lambda name: shell.entry(name) and f"4096\t{name}\n")


@lru_cache(maxsize=4096)
def _tar_member(name, entry):
    header = tarfile.TarInfo(name)
    header.mode, header.uname, header.gname = entry.mode, entry.owner, entry.group
    header.type = {"d": tarfile.DIRTYPE, "l": tarfile.SYMTYPE, "f": tarfile.REGTYPE}[entry.kind]
    header.linkname, content = (entry.data, "") if entry.kind == "l" else ("", str(entry.data))
    header.size = len(content)
    return to_text(header.tobuf(tarfile.GNU_FORMAT)) + content + "\0" * (-len(content) % tarfile.BLOCKSIZE)


def archive(entries):
    """A tar archive of pairs of a name and an entry."""
    return "".join(_tar_member(*pair) for pair in entries) + "\0" * 2 * tarfile.BLOCKSIZE


@program()
def tar(shell, *arguments):
    found, names = options(arguments, "create dereference gzip absolute-names file=")
    trees = ((name + suffix, entry) for name in names for suffix, entry in shell.disk.tree(shell.path(name)).items())
    shell.write(found["file"], archive(trees))


class _Expression:
    """The expression of `find`, as a predicate of a name and an entry."""

    def __init__(self, shell, words):
        self.shell, self.words, self.batches = shell, words, []
        self.depths = {"-mindepth": 0, "-maxdepth": 99}
        if {*words}.isdisjoint(("-print", "-printf", "-print0", "-exec", "-delete")):
            self.words = ["(", *words, ")", "-print"]
        self.matches = self.alternatives()

    def alternatives(self):
        groups = [[]]
        while self.words and (word := self.words.pop(0)) != ")":
            if word == "-o":
                groups.append([])
            else:
                groups[-1].append(self.primary(word))
        return lambda *file: any(all(test(*file) for test in group) for group in groups)

    def primary(self, word):
        shell = self.shell
        match word:
            case "(":
                return self.alternatives()
            case "!":
                inner = self.primary(self.words.pop(0))
                return lambda *file: not inner(*file)
            case "-xdev":
                return lambda *_: True
            case "-quit":
                return lambda *_: not setattr(self, "matches", lambda *_: False)
            case "-empty":
                return lambda name, entry: not (entry.data or shell.disk.below(shell.path(name)))
            case "-delete":
                return lambda name, _: not shell.disk.remove(shell.path(name))
            case "-print" | "-print0" | "-printf":
                form = {"-print": "%p\n", "-print0": "%p\0"}.get(word) or unescape(self.words.pop(0))
                return lambda *file: not shell.print(_describe(form, *file))
            case "-exec":
                command = []
                while (end := self.words.pop(0)) not in (";", "+"):
                    command.append(end)
                if end == ";":
                    return lambda name, _: not shell.call(*(part.replace("{}", name) for part in command))
                self.batches.append((command[:-1], names := []))
                return lambda name, _: not names.append(name)
        return self.comparison(word, self.words.pop(0))

    def comparison(self, word, value):
        if word in self.depths:
            self.depths[word] = int(value)
            return lambda *_: True

        def compare(number):
            limit = abs(int(value.rstrip("k")))
            return number < limit if value[0] == "-" else number > limit

        tests = {
            "-type": lambda _, entry: entry.kind == value,
            "-perm": lambda _, entry: bool(entry.mode & int(value.removeprefix("/"), 8)),  # only the form /MODE
            "-uid": lambda _, entry: entry.owner == {"0": "root", "65534": "nobody"}[value],
            "-name": lambda name, _: fnmatchcase(posixpath.basename(name), value),
            "-path": lambda name, _: fnmatchcase(name, value),
            "-lname": lambda _, entry: entry.kind == "l" and fnmatchcase(entry.data, value),
            "-size": lambda _, entry: compare(len(str(entry.data)) / 1024),
            "-mmin": lambda _, entry: compare((self.shell.host.now - entry.modified) / 60),
            "-newer": lambda _, entry: entry.modified > self.shell.entry(value, False).modified,
            "-newerct": lambda _, entry: entry.modified > float(value[1:]),
        }
        if word not in tests:
            raise Unsupported(f"find {word}")
        return tests[word]


@program()
def find(shell, *arguments):
    words, roots = [*arguments], []
    follow = words.pop(0) if words[0] in ("-H", "-L") else ""
    while words and words[0][0] not in "-(!":
        roots.append(words.pop(0))
    expression = _Expression(shell, words)
    lowest, highest = expression.depths.values()

    def walk(root):
        files = [(0, root, top := shell.entry(root, bool(follow)))]
        for inner in shell.disk.below(shell.path(root)) if highest and top.kind == "d" else ():
            files.append((inner.count("/") + 1, name := f"{root}/{inner}", shell.entry(name, follow == "-L")))
        for depth, name, entry in files:
            if lowest <= depth <= highest:
                expression.matches(name, entry)

    is_complete = for_each(shell, roots, walk)
    return not sum(shell.call(*command, *names) for command, names in expression.batches if names) and is_complete
