"""The table of programs, and what their implementations share."""

from tests.support.simulated.shell.syntax import Unsupported

PROGRAMS = {}
"""Functions of the shell and the arguments, by name. `Shell.call` describes their results."""


def program(*names, table=PROGRAMS):
    """Register a program under these names, or else under the function's."""

    def register(function):
        table.update(dict.fromkeys(names or [function.__name__.strip("_")], function))
        return function

    return register


def options(arguments, known, *, lenient=False, leading=False):
    """Split arguments into options and operands.

    `known` is like "q|quiet n|lines=": an option is stored under its first name, and `=` marks one with a value. The
    values of a repeated option are joined by newlines. Raises Unsupported for another option, unless `lenient`.
    """
    names = {name: spec for spec in known.split() for name in spec.rstrip("=").split("|")}
    found, operands, rest = {}, [], [*reversed(arguments)]
    while rest:
        word = rest.pop()
        if word == "--" or (leading and not word.startswith("-")):
            return found, [*operands, *([word] * (word != "--")), *reversed(rest)]
        if word == "-" or not word.startswith("-"):
            operands.append(word)
            continue
        name, has_value, value = word[2:].partition("=") if word[1] == "-" else (word[1], word[2:], word[2:])
        if name not in names and not lenient:
            raise Unsupported(f"the option {word} in {arguments}")
        spec = names.get(name, name)
        key = spec.rstrip("=").partition("|")[0]
        if spec.endswith("="):
            value = value if has_value else rest.pop()
            value = f"{found[key]}\n{value}" if key in found else value
        elif word[1] != "-" and value:
            rest.append(f"-{value}")
        found[key] = value
    return found, operands


def lines(text, end="\n"):
    return text.removesuffix(end).split(end) if text else []


def joined(rows, end="\n"):
    return "".join(f"{row}{end}" for row in rows)


def for_each(shell, operands, action):
    """Print the action's output for each operand, going on after errors; return whether there was none."""
    succeeded = True
    for operand in operands:
        try:
            shell.print(action(operand) or "")
        except OSError as error:
            shell.streams[2].write(f"{error}\n")
            succeeded = False
    return succeeded
