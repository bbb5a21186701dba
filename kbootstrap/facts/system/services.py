"""Services that run on a host, and whether kbootstrap started them."""

from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.paths import MARK
from kbootstrap.facts.system.units import STAMPS, parse_properties
from kbootstrap.shell import Script, sh

_MARKER = "kbootstrap"
"""A string that appears in the unit, drop-ins or command line of a service managed by kbootstrap."""


@dataclass(frozen=True, slots=True)
class Service:
    """A systemd service that is running or starting; `managed` means that kbootstrap set it up."""

    unit: str
    managed: bool


@dataclass(frozen=True, slots=True)
class RunningServices(CommandFact[tuple[Service, ...]]):
    """A fact that reads which of the given systemd units are running, with their unit files and commands."""

    units: tuple[str, ...]

    @property
    def command(self) -> Script:
        # Pass the names as patterns: systemd matches those against loaded units only, without searching the disk.
        names = [f"{unit[:-1]}[{unit[-1]}]" for unit in self.units]
        return sh(
            t"systemctl show --property=Id,ActiveState,FragmentPath,DropInPaths,ExecStart {names}\n"
            t"printf '\\n\\nstamps\\n'; ls {STAMPS}\n"
            # A timer has no command, and a killed run may have started it without writing its stamp.
            t"cd /etc/systemd/system && grep -lsF {MARK} {self.units}"
        )

    def value(self, output: bytes) -> tuple[Service, ...]:
        shown, _, stamps = output.decode(errors="replace").partition("\nstamps\n")
        started = set(stamps.split())
        services = []
        for properties in parse_properties(shown):
            unit = properties.pop("Id", "")
            if properties.pop("ActiveState", "") in ("active", "activating", "reloading"):
                ours = unit in started or any(_MARKER in text for text in properties.values())
                services.append(Service(unit, ours))
        return tuple(services)


@dataclass(frozen=True, slots=True)
class EnabledUnits(CommandFact[tuple[str, ...]]):
    """The `units` that will start at the next boot, whether or not they are running now."""

    units: tuple[str, ...]

    @property
    def command(self) -> Script:
        """A command that prints the units' state. It skips any without an enabling symlink, to avoid a disk search."""
        return sh(t"""\
set --
for unit in {self.units}; do
  for link in /etc/systemd/system/*/"$unit"; do [ ! -L "$link" ] || {{ set -- "$@" "$unit"; break; }}; done
done
[ $# = 0 ] || systemctl show --property=Id,UnitFileState "$@"
""")

    def value(self, output: bytes) -> tuple[str, ...]:
        properties = parse_properties(output.decode(errors="replace"))
        return tuple(unit["Id"] for unit in properties if unit.get("UnitFileState") == "enabled")
