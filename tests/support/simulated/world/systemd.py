"""systemd: units start the commands in their files. Timers never fire, and `daemon-reload` is never needed."""

import re
from contextlib import suppress
from datetime import UTC, datetime
from fnmatch import filter as matching
from itertools import islice

from tests.support.simulated.shell.interpreter import Blocked, Shell
from tests.support.simulated.shell.programs import for_each, joined, options, program
from tests.support.simulated.shell.syntax import Unsupported

_DIRECTORIES = ("/usr/lib/systemd/system", "/run/systemd/system", "/etc/systemd/system")
_WANTS = "/etc/systemd/system/multi-user.target.wants"
_LATE = ("flanneld.service", "etcd.service")
"""The units that report readiness only once they reach the API, or have a quorum."""


def _file(host, unit):
    return next((path for directory in _DIRECTORIES[::-1] if (path := f"{directory}/{unit}") in host.disk), "")


def _drop_ins(host, unit):
    places = (f"{directory}/{unit}.d" for directory in _DIRECTORIES)
    return {name: f"{place}/{name}" for place in places for name in host.disk.names(place)}.values()


def setting(host, unit, key):
    values = []
    for path in filter(None, (_file(host, unit), *_drop_ins(host, unit))):
        for value in re.findall(rf"^{key}=(.*)", host.disk.text(path).replace("\\\n", ""), re.MULTILINE):
            values = [*values, value] if value else []
    return values


def run_commands(host, unit, key):
    """Run the commands of a setting such as ExecStart. Raises OSError if one fails."""
    for line in setting(host, unit, key):
        shell = Shell(host)
        shell.variables.update(pair.split("=", 1) for pair in setting(host, unit, "Environment"))
        for file in setting(host, unit, "EnvironmentFile"):
            shell.variables.update(re.findall(r"^(\w+)=(.*)", host.disk.text(file.lstrip("-")), re.MULTILINE))
        shell.variables["UNIT"] = unit
        with suppress(Blocked):
            if shell.script(line.lstrip("+-")) and line[0] != "-":
                raise OSError(shell.streams[2].text or f"{line} failed")


def start(host, unit):
    if not _file(host, unit):
        raise OSError(f"Unit {unit} not found.")
    if host.units.get(unit) == "":
        return
    if any(
        bool(host.disk.find(path.lstrip("!"))) == (path[0] == "!") for path in setting(host, unit, "AssertPathExists")
    ):
        raise OSError(f"Assertion failed on job for {unit}.")
    for directory in setting(host, unit, "RuntimeDirectory"):
        host.disk.make_directories(f"/run/{directory}")
    host.units[unit], host.world.is_settled = "", False
    try:
        for key in ("ExecStartPre", "ExecStart", *(() if unit in _LATE else ("ExecStartPost",))):
            run_commands(host, unit, key)
    except OSError as error:
        crash(host, unit, str(error))
    ends = setting(host, unit, "Type") == ["oneshot"] and not setting(host, unit, "RemainAfterExit")
    if ends and (failure := host.units.pop(unit)):
        raise OSError(f"Job for {unit} failed: {failure}")


def crash(host, unit, error):
    host.end(unit)
    host.units[unit] = error


def stop(host, unit):
    if host.units.pop(unit, None) is not None:
        host.end(unit)
        if not setting(host, unit, "RuntimeDirectoryPreserve"):
            for directory in setting(host, unit, "RuntimeDirectory"):
                host.disk.remove(f"/run/{directory}")


def _property(host, unit, name):
    state = 0 if unit not in host.units else 2 if host.units[unit] else 1
    match name:
        case "Id":
            return unit
        case "LoadState":
            return "loaded" if _file(host, unit) else "not-found"
        case "ActiveState":
            return ("inactive", "active", "activating")[state]
        case "SubState":
            return ("dead", "running", "auto-restart")[state]
        case "UnitFileState":
            return _file(host, unit) and ("enabled" if f"{_WANTS}/{unit}" in host.disk else "disabled")
        case "NeedDaemonReload":
            return "no"
        case "NRestarts":
            return 9 * (state == 2)
        case "ExecMainStartTimestamp":
            starts = (process.started for process in host.processes.values() if process.unit == unit)
            return "".join(f"{datetime.fromtimestamp(start, UTC):%a %F %T} UTC" for start in islice(starts, 1))
        case "MainPID":
            return next((pid for pid, process in host.processes.items() if process.unit == unit), 0)
        case "ExecStart":
            return "".join(f"{{ path={line.split()[0]} ; argv[]={line} ; }}" for line in setting(host, unit, name))
        case "FragmentPath":
            return _file(host, unit)
        case "DropInPaths":
            return " ".join(_drop_ins(host, unit))
    return 0 if name.endswith("Monotonic") else " ".join(setting(host, unit, name))


def _change(host, verb, found, unit):
    if verb in ("enable", "reenable", "disable", "stop") and not (_file(host, unit) or unit in host.units):
        raise OSError(f"Unit {unit} does not exist.")
    if verb in ("enable", "reenable"):
        host.disk.put(f"{_WANTS}/{unit}", _file(host, unit), "l")
    if verb == "disable":
        host.disk.remove(f"{_WANTS}/{unit}")
    if verb in ("kill", "try-restart") and unit in host.units:
        verb = "restart"
    if verb in ("stop", "restart") or (verb == "disable" and "now" in found):
        stop(host, unit)
    if verb in ("start", "restart") or (verb == "enable" and "now" in found):
        start(host, unit)
        if host.units.get(unit) and "no-block" not in found:
            raise OSError(f"Job for {unit} failed: {host.units[unit]}")
    if verb == "reload" and unit not in host.units:
        raise OSError(f"{unit} is not active, cannot reload.")
    host.world.is_settled = False


@program()
def systemctl(shell, *arguments):
    host = shell.host
    found, (verb, *names) = options(arguments, "p|property= q|quiet", lenient=True)
    units = []
    for name in names:
        units += matching(host.units, name) if {*name} & {*"[*"} else [name if "." in name else f"{name}.service"]
    match verb:
        case "show":
            keys, form = re.split("[,\n]", found["p"]), "{1}" if "value" in found else "{0}={1}"
            return "\n".join(joined(form.format(key, _property(host, unit, key)) for key in keys) for unit in units)
        case "is-active" | "is-enabled" | "is-failed":
            states = [_property(host, unit, "UnitFileState" if "enabled" in verb else "ActiveState") for unit in units]
            shell.print("" if "q" in found else joined(states))
            return verb[3:] in states
        case "cat":
            files = (path for unit in units for path in (_file(host, unit), *_drop_ins(host, unit)))
            return for_each(shell, [*files], shell.read)
        case "reboot":
            return host.boot()
        case "daemon-reload" | "reset-failed" | "status" | "mask" | "unmask" | "set-property" | "list-units":
            return 0
        case "start" | "stop" | "restart" | "try-restart" | "reload" | "kill" | "enable" | "reenable" | "disable":
            return for_each(shell, units, lambda unit: _change(host, verb, found, unit))
    raise Unsupported(f"systemctl {verb}")


@program("systemd-run")
def systemd_run(shell, *arguments):
    return shell.call(*options(arguments, "p|property=", lenient=True, leading=True)[1])
