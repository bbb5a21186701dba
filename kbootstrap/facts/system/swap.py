"""Configuration that enables swap at boot."""

from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import sh

SERVICES = ("zramswap.service", "zram-config.service", "dphys-swapfile.service")
"""Debian and Ubuntu services that call swapon directly, so masking swap.target does not stop them."""

_SCRIPT = sh(t"""\
found=$(
  awk '$1 !~ /^#/ && $3 == "swap" && $4 !~ /noauto/ {{ print FILENAME }}' /etc/fstab
  for unit in /etc/systemd/system/swap.target.*/*.swap /run/systemd/generator/dev-zram*.swap \\
    /run/systemd/generator.late/*.swap; do
    [ ! -e "$unit" ] || echo "${{unit##*/}}"
  done
)
[ -z "$found" ] || [ "$(systemctl is-enabled swap.target)" = masked ] || echo "$found"
for unit in {SERVICES}; do
  for link in /etc/systemd/system/*/"$unit" /lib/systemd/system/*/"$unit" /run/systemd/*/*/"$unit"; do
    [ ! -L "$link" ] || ! systemctl is-enabled --quiet "$unit" || echo "$unit"
  done
done
""")
"""Queries systemctl only for units that exist, because it takes longer than the rest of the script."""


@dataclass(frozen=True, slots=True)
class SwapAtBoot(CommandFact[tuple[str, ...]]):
    """The sources that will enable swap at the next boot: /etc/fstab and units."""

    command = _SCRIPT

    def value(self, output: bytes) -> tuple[str, ...]:
        return tuple(dict.fromkeys(output.decode(errors="replace").splitlines()))
