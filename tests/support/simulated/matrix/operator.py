"""An operator who confirms every prompt, and does exactly what the advice in `--json` says."""

import shlex
from contextlib import suppress
from functools import cache

from kbootstrap.cli.main import whole_command_line
from tests.support.simulated.clusters import KEY_FILE

_root = cache(whole_command_line)


def _locate(line):
    command, words = _root(), shlex.split(line)
    while words and words[0] in getattr(command, "commands", ()):
        command = command.commands[words.pop(0)]
    return command, words


def has_option(line, option):
    return any(option in (*one.opts, *one.secondary_opts) for one in _locate(line)[0].params)


def parses(line):
    command, words = _locate(line)
    with suppress(Exception):
        command.make_context(command.name, words)
        return not hasattr(command, "commands")
    return False


def unattended(line, *more):
    """The command with the options that stand for the operator's answers and key, and without probes."""
    own, separator, rest = line.partition(" -- ")
    options = [one for one in ("--yes", "--json", "--no-probes", *more) if has_option(line, one) and one not in own]
    if own.startswith(("restore", "backup rehearse")) and "--undo" not in own and "--identity" not in own:
        options += ["--identity", KEY_FILE]
    return " ".join((own, *options)) + separator + rest


def advice(outcome):
    """The advised commands of each error and problem, in the order of the output. The first of each is to be tried."""

    def collect(value):
        for inner in (*value.get("failures", ()), *value.get("problems", ())):
            yield from collect(inner)
        if value.get("commands"):
            yield [shlex.join(words) for words in value["commands"]]

    if not outcome.code or not outcome.stdout.rstrip().endswith("}"):
        return []
    return [*collect(outcome.json.get("error") or outcome.json)]


def provide_machines(sim, line, is_asked=False):
    """Put bare hosts in the place of the lost ones that an advised command is to install, or that its text asks for."""
    words, lost = shlex.split(line), [name for name, host in sim.world.hosts.items() if not host.is_on]
    if words[:2] == ["node", "replace"]:
        sim.swap(*(name for name in lost if name in words))
    elif words == ["restore"] or (words == ["up"] and is_asked):
        sim.swap(*lost)
