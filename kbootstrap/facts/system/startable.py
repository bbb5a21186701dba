"""What running units would lack at their next start. A process outlives its binary, its libraries and its user."""

from collections.abc import Mapping
from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, joined, sh

_NEEDS = r"""
BEGIN { RS = ""; FS = "\n" }
{
  for (i = 1; i <= NF; i++) if ($i ~ /^Id=/) unit = substr($i, 4)
  for (i = 1; i <= NF; i++) {
    words = split($i, word, " ")
    if ($i ~ /ignore_errors=yes/) continue
    if ($i ~ /^ExecStart(Pre)?=/) print unit, "program", substr(word[2], 6)
    if ($i ~ /^ExecStart=. path=[^ ]*nginx /)
      for (j = 1; j < words; j++) if (word[j] == "-c") print unit, "nginx", word[j + 1]
    if ($i ~ /^EnvironmentFiles=/) print unit, "file", substr(word[1], 18)
    if ($i ~ /^User=./ && $0 !~ /DynamicUser=yes/) print unit, "user", substr($i, 6)
  }
}"""
"""An awk program that prints "UNIT KIND NAME" for each need in the output of `systemctl show`."""

_MISSING = Script(r"""while read -r unit kind name; do
  case $kind in
    program)
      case $name in /*) [ -x "$name" ] ;; *) command -v "$name" >/dev/null ;; esac || echo "$unit $name" ;;
    file) [ -e "$name" ] || echo "$unit $name" ;;
    owner:*) find "$name" ! -user "${kind#*:}" -printf "$unit the ownership of %p\n" -quit ;;
    user) getent passwd "$name" >/dev/null || echo "$unit the user $name" ;;
    nginx)
      while read -r directive module; do
        case "$directive $module" in 'load_module /'*) [ -e "${module%;}" ] || echo "$unit ${module%;}" ;; esac
      done <"$name" ;;
  esac
  case $name in /usr/sbin/*) ;; *) continue ;; esac
  [ "$name" = "$last" ] || libraries=$(ldd "$name") last=$name
  case $libraries in *' => not found'*) ;; *) continue ;; esac
  printf '%s\n' "$libraries" | sed -n "s/^\s*\(.*\) => not found/$unit \1/p"
done""")
"""Only the distribution's daemons are linked against libraries that an update or `autoremove` can take away."""


OWNERSHIP = "the ownership of "
"""How the entry for a file that a unit's user does not own begins."""


@dataclass(frozen=True, slots=True)
class MissingAtStart(CommandFact[Mapping[str, tuple[str, ...]]]):
    """The programs, libraries, files and users that `units` need to start and the host lacks, by unit.

    `needs` has what systemd does not know: a unit, "program" or "owner:USER", and a name in PATH or a directory.
    """

    units: tuple[str, ...]
    needs: tuple[tuple[str, str, str], ...] = ()

    @property
    def command(self) -> Script:
        properties = "Id,ExecStartPre,ExecStart,EnvironmentFiles,User,DynamicUser"
        of_systemd = sh(t"systemctl show --property={properties} {self.units} | awk {_NEEDS}")
        others = joined((sh(t"echo {need}\n") for need in self.needs), "")
        return sh(t"{{\n{others}{of_systemd}\n}} | sort -u -k3 -k1,2 | {_MISSING}")

    def value(self, output: bytes) -> Mapping[str, tuple[str, ...]]:
        missing: dict[str, tuple[str, ...]] = {}
        for line in dict.fromkeys(output.decode(errors="replace").splitlines()):
            unit, _, name = line.partition(" ")
            missing[unit] = (*missing.get(unit, ()), name)
        return missing


@dataclass(frozen=True, slots=True)
class MissingMounts(CommandFact[Mapping[str, str]]):
    """The sources that /etc/fstab requires and the host lacks, by mount point. A boot would end in emergency mode."""

    command = sh(rt"""findmnt --fstab --raw --noheadings --output=SOURCE,TARGET,FSTYPE,OPTIONS |
grep -vE ' (swap|nfs4?|cifs|smb3) |[ ,](nofail|noauto|_netdev|x-systemd.automount|r?bind)(,|$)' |
while read -r source target _; do
  ! mountpoint --quiet "$(printf %b "$target")" || continue
  case $source in /*) [ -e "$source" ] ;; *=*) findfs "$source" >/dev/null ;; esac || echo "$target $source"
done""")

    def value(self, output: bytes) -> Mapping[str, str]:
        return dict(line.partition(" ")[::2] for line in output.decode(errors="replace").splitlines())
