"""Test-only additions to the Vagrantfile, which Vagrant merges from its home directory."""

from pathlib import Path

from kbootstrap.lab.qemu import accelerator
from tests.support.vagrant.box import Box

_VAGRANTFILE = """\
Vagrant.configure("2") do |config|
  config.vm.guest = :debian
  config.vm.boot_timeout = 900
  config.vm.provider "libvirt" do |libvirt|
    {cpu}
    libvirt.kernel = "{box.kernel}"
    libvirt.initrd = "{box.initrd}"
    libvirt.cmd_line = "root=/dev/vda rw console=ttyS0 net.ifnames=0 mitigations=off quiet {kernel_args}"
    libvirt.disk_driver :cache => "unsafe"
    libvirt.graphics_type = "none"
    libvirt.video_type = "none"
    libvirt.management_network_name = "vagrant-management"
    libvirt.management_network_address = "198.18.65.0/24"
  end
end
"""
_KVM = 'libvirt.driver = "kvm"'
_TRANSLATOR = """\
libvirt.driver = "qemu"
    libvirt.cpu_mode = "maximum"
    libvirt.emulator_path = "{emulator}\""""

_EMULATOR = f"""\
#!/bin/sh
# libvirt has no setting for the options of QEMU's TCG.
for word; do
  shift
  [ "$word" != tcg ] || word={accelerator.TCG}
  [ "$word" != max ] || word={accelerator.EMULATED_CPU}
  set -- "$@" "$word"
done
exec qemu-system-x86_64 "$@"
"""


def write(home: Path, box: Box, *, emulated: bool) -> None:
    """Write the additions to Vagrant's home directory."""
    emulator = home / "emulator"
    write_program(emulator, _EMULATOR)
    cpu = _TRANSLATOR.format(emulator=emulator) if emulated else _KVM
    kernel_args = accelerator.EMULATED_KERNEL_ARGS if emulated else ""
    (home / "Vagrantfile").write_text(_VAGRANTFILE.format(box=box, cpu=cpu, kernel_args=kernel_args))


def write_program(path: Path, text: str) -> None:
    """A file that can be run."""
    path.write_text(text)
    path.chmod(0o755)
