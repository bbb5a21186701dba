"""What starts at the next boot, read from unit files that the real systemctl has enabled in a temporary root."""

import re

import pytest

from kbootstrap.facts.system.services import EnabledUnits
from kbootstrap.facts.system.swap import SwapAtBoot
from tests.support.local_host import shell

UNITS = {"zramswap.service": "multi-user", "k3s.service": "multi-user", "file.swap": "swap"}
SWAP = "/swapfile none swap sw 0 0"

SYSTEMCTL = """\
systemctl() {
  [ "$1" = show ] || { command systemctl --root="$root" "$@"; return; }
  shift 2  # `show` needs a systemd that runs
  for unit; do printf 'Id=%s\\nUnitFileState=%s\\n\\n' "$unit" "$(systemctl is-enabled "$unit")"; done
}
"""


def read_after(root, command, fact, fstab=""):
    for directory in ("etc", "lib"):
        (root / directory / "systemd/system").mkdir(parents=True)
    for unit, target in UNITS.items():
        (root / "lib/systemd/system" / unit).write_text(f"[Install]\nWantedBy={target}.target\n")
    (root / "etc/fstab").write_text(f"{fstab}\n")
    prelude = f"root={root}\n{SYSTEMCTL}"
    shell(prelude + command).require()
    for link in root.glob("etc/systemd/system/*.wants/*"):  # they point out of the directory
        link.unlink()
        link.symlink_to(f"../../../../lib/systemd/system/{link.name}")
    output = shell(prelude + re.sub(r" (?=/(etc|lib|run)/)", " $root", fact.command)).stdout
    return fact.value(output.replace(bytes(root), b""))


@pytest.mark.parametrize(
    ("fstab", "command", "found"),
    [
        (f"#{SWAP}", "", ()),
        ("/swapfile none swap sw,noauto 0 0", "", ()),
        (SWAP, "systemctl enable file.swap", ("/etc/fstab", "file.swap")),
        (SWAP, "systemctl mask swap.target && systemctl enable file.swap zramswap", ("zramswap.service",)),
        ("", "systemctl enable zramswap && systemctl mask zramswap", ()),
    ],
)
def test_swap(tmp_path, fstab, command, found):
    assert read_after(tmp_path, command, SwapAtBoot(), fstab) == found


@pytest.mark.parametrize(
    ("command", "found"),
    [("", ()), ("systemctl enable k3s zramswap", ("k3s.service",)), ("systemctl enable k3s && systemctl mask k3s", ())],
)
def test_services(tmp_path, command, found):
    assert read_after(tmp_path, command, EnabledUnits(("rke2-server.service", "k3s.service"))) == found
