"""A simulated host: its disk, processes and units."""

import posixpath
import re
from base64 import b64encode
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

from kbootstrap.facts.system.sysctls import SYSCTL_FILE, proc_path
from tests.support.simulated.shell.disk import Disk, Entry
from tests.support.simulated.shell.interpreter import Blocked, Shell
from tests.support.simulated.shell.programs import PROGRAMS
from tests.support.simulated.shell.syntax import Unsupported

INSTALLED = {}
"""The models of binaries and bash programs that a host has only once their files are installed, by file name."""
DAEMONS = {}
"""What a daemon does when it starts, by name: a function of the host and the process that may raise OSError."""
BOOT_ID = "/proc/sys/kernel/random/boot_id"

_ABSENT = """ufw firewall-cmd firewall-offline-cmd nmcli getenforce selinuxenabled restorecon dnf rpm docker
ipset ipvsadm apparmor_parser resolvectl chronyc perl ping openssl needrestart unbound-control snap tc bpftool pidof"""
_DIRECTORIES = "/tmp /var/tmp /var/log /var/lib /var/cache /opt /boot /dev/shm /usr/local/bin /etc/systemd/system"
_FILES = {
    "/dev/null": "",
    "/dev/kmsg": "",
    "/etc/hosts": "127.0.0.1 localhost\n",
    "/etc/passwd": "root:x:0:0::/root:/bin/sh\n",
    "/etc/fstab": "",
    "/etc/resolv.conf": "nameserver 198.18.0.1\n",
    "/etc/os-release": "ID=debian\nVERSION_ID=13\nVERSION_CODENAME=trixie\n",
    "/etc/apt/sources.list": "deb file:/packages trixie main\n",
    "/var/lib/apt/lists/lock": "",
    "/sys/fs/cgroup/cgroup.controllers": "cpuset cpu io memory hugetlb pids\n",
    "/usr/lib/systemd/system/systemd-journald.service": "",
    "/usr/lib/systemd/system/systemd-timesyncd.service": "",
    "/etc/systemd/system/sysinit.target.wants/systemd-timesyncd.service": "",
}
_SYSCTLS = """vm.overcommit_memory vm.panic_on_oom kernel.panic kernel.panic_on_oops kernel.keys.root_maxkeys
kernel.keys.root_maxbytes net.ipv4.ip_forward"""
_KERNEL_FILES = {
    "/proc/meminfo": "MemTotal: 8388608 kB\nSwapTotal: 0 kB\n",
    "/proc/swaps": "Filename Type Size Used Priority\n",
    "/proc/self/mounts": "/dev/vda / ext4 rw 0 0\n",
    "/proc/self/ns/net": "",
    "/proc/1/cgroup": "0::/init.scope\n",
    "/run/dbus/system_bus_socket": "",
    "/proc/2/comm": "sh\n",
    **dict.fromkeys(map(proc_path, _SYSCTLS.split()), "0\n"),
}


def binary(name, version):
    """The content of a file that stands for a binary."""
    return f"\x7fELF {name} {version}"


class Process(NamedTuple):
    pid: int
    name: str
    version: str
    unit: str
    flags: dict
    loaded: dict
    """The contents that the files in its flags had when it started, by flag."""
    environment: dict
    directory: str
    started: float
    is_registered: bool = False
    """Whether it has done what it does only once, as soon as it reaches the API."""


@dataclass(eq=False)
class Host:
    world: object = field(repr=False)
    name: str
    address: str
    disk: Disk = field(default_factory=Disk, repr=False)
    processes: dict = field(default_factory=dict, repr=False)
    units: dict = field(default_factory=dict, repr=False)
    """The started units, each with the error that keeps it restarting; empty if it runs."""
    is_on: bool = True
    is_shutting_down: bool = False
    boots: int = 0
    free_bytes: int = 80 * 2**30
    breaks_pods: bool = False
    """Whether no application's pod becomes ready here."""
    breaks_sandboxes: bool = False
    """Whether no pod of the smoke test starts here."""
    updates: tuple = ()
    """The packages that have a newer version. One named `breaks-pods` sets `breaks_pods`."""

    def install_os(self):
        self.disk["/"] = Entry("d", mode=0o755)
        for directory in _DIRECTORIES.split():
            self.disk.make_directories(directory)
        for path, text in {**_FILES, "/etc/machine-id": f"{self.world.new_id():032x}\n"}.items():
            self.disk.put(path, text)
        self.boot()
        return self

    def copy(self, world):
        return replace(self, world=world, disk=Disk(self.disk), processes={**self.processes}, units={**self.units})

    def power_off(self):
        self.is_on, self.processes, self.units, self.world.is_settled = False, {}, {}, False
        self.disk.remove("/run")
        self.disk.remove("/proc")

    def boot(self):
        self.power_off()
        self.is_on, self.is_shutting_down, self.boots = True, False, self.boots + 1
        own = {BOOT_ID: f"{self.world.new_id():032x}\n", "/proc/stat": f"btime {int(self.now)}\n"}
        for path, text in (_KERNEL_FILES | own).items():
            self.disk.put(path, text)
        for key, value in re.findall(r"^-(\S+) = (.*)", self.disk.text(str(SYSCTL_FILE)), re.MULTILINE):
            if proc_path(key) in _KERNEL_FILES:
                self.disk.put(proc_path(key), f"{value}\n")
        self.disk.make_directories("/run/systemd/system")
        for link in self.disk.glob("/etc/systemd/system/*.wants/*"):
            Shell(self).call("systemctl", "start", "--no-block", posixpath.basename(link))

    @property
    def now(self):
        return self.world.now

    def sleep(self, seconds):
        self.world.sleep(seconds)

    def sh(self, script):
        """Run a script as an administrator would, and return its output. Fails if the script does."""
        shell = Shell(self)
        status = shell.script(script)
        self.world.settle(force=True)
        assert status == 0, f"{self.name}: {script}: {shell.streams[2].text}"
        return shell.streams[1].text.strip()

    def running(self, name):
        """The process of a unit or static pod; None if it does not run."""
        return next((one for one in self.processes.values() if one.name == name and one.unit), None)

    def program(self, shell, name):
        """The function that a command runs; None if it is not installed. Raises Unsupported for an unknown one."""
        if name in PROGRAMS:
            return PROGRAMS[name]
        directory, base = posixpath.split(name)
        for path in [shell.path(name)] if directory else [f"/usr/local/bin/{name}", f"/usr/bin/{name}"]:
            if (entry := self.disk.find(path)) and entry.mode & 0o111:
                return partial(self._execute, self.disk.resolve(path))
        if re.fullmatch("(/usr)?/s?bin", directory):
            return self.program(shell, base)
        if directory or name in _ABSENT.split() or name in INSTALLED:
            return None
        raise Unsupported(f"the program {name}: add it to tests/support/simulated/world/system.py")

    def _execute(self, path, shell, *arguments):
        text = self.disk.text(path)
        if path.endswith("/journal-upload"):  # a script that never ends
            self._start_daemon(shell.fork(), "journal-upload", "", arguments)
            raise Blocked(path)
        if text.startswith("#!/bin/sh"):
            return shell.script(text, (path, *arguments))
        name, version = text.split()[1:] if text.startswith("\x7fELF") else (posixpath.basename(path), "")
        child = shell.fork()
        child.variables["0"] = path
        if version and ("--version" in arguments or arguments[:1] == ("version",) or path.startswith("/opt/cni/")):
            return f"{name} version: {version}\nAPI version: {version.rpartition('.')[0]}\n"
        if arguments[-2:] == ("config", "dump"):  # containerd's, without defaults
            return shell.read(arguments[1].replace("/dev/stdin", "-"))
        if name in INSTALLED:
            self.world.settle()
            return INSTALLED[name](child, *arguments)
        if not version:
            raise Unsupported(f"the program {path}: add it to tests/support/simulated/world/")
        self._start_daemon(child, name, version, arguments)
        raise Blocked(path, *arguments)

    def _start_daemon(self, shell, name, version, arguments):
        flags = dict(word[2:].partition("=")[::2] for word in arguments if word.startswith("--"))
        loaded = {flag: self.disk.text(value) for flag, value in flags.items() if value.startswith("/")}
        for flag in filter(lambda flag: "kubeconfig" in flag, loaded):
            for file in re.findall("client-certificate: (.*)", loaded[flag]):
                loaded[flag] += f"client-certificate-data: {b64encode(self.disk.text(file).encode()).decode()}\n"
        pid, unit = max([99, *self.processes]) + 1, shell.variables.get("UNIT", "")
        process = Process(pid, name, version, unit, flags, loaded, shell.variables, shell.directory, self.now)
        if name in DAEMONS:
            DAEMONS[name](self, process)
        self.processes[pid], self.world.is_settled = process, False
        path, group = shell.variables["0"], "system.slice" if unit.endswith(".service") else "kubepods.slice"
        files = {"comm": f"{name[:15]}\n", "cmdline": "\0".join((path, *arguments, "")), "environ": ""}
        for file, text in {**files, "cgroup": f"0::/{group}/{unit}\n"}.items():
            self.disk.put(f"/proc/{pid}/{file}", text)
        for link, target in {"exe": path, "root": "/", "ns": "/proc/self/ns"}.items():
            self.disk.put(f"/proc/{pid}/{link}", target, "l")

    def end(self, unit):
        """End the processes of a unit or static pod; with an empty name, those that scripts started."""
        for process in [one for one in self.processes.values() if one.unit == unit]:
            del self.processes[process.pid]
            self.disk.remove(f"/proc/{process.pid}")
        self.world.is_settled = False
