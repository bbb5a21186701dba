"""Inspect the hosts and this machine independently of kbootstrap."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from shlex import quote

from tests.support.e2e.testbed import Testbed

_RUNNING = """\
systemctl list-units --type=service --state=running --plain --no-legend | awk '{print $1}' | grep -v '^user@' |
xargs systemctl show --property=Id,InvocationID,ExecMainStartTimestampMonotonic | paste -sd' ' | sed 's/  /\\n/g'"""

_CONTENT = """\
tar --create --directory=/ --sort=name --mtime=@0 --ignore-failed-read --warning=none \
  etc opt usr/local var/lib/kbootstrap var/lib/etcd var/lib/kubelet var/lib/containerd 2>/dev/null | sha256sum
systemctl list-unit-files --plain --no-legend | sha256sum
systemctl list-units --type=service --state=running --plain --no-legend | awk '{print $1}' | grep -v '^user@'
dpkg-query --show | sha256sum; find /var/log/kbootstrap /run/kbootstrap -type f 2>/dev/null | grep -v /lock"""

_INSTALLED_STATE = """\
ls -d /etc/kubernetes /etc/etcd /etc/kbootstrap /opt/kbootstrap /opt/cni /etc/cni /etc/cni/net.d/* /etc/containerd \
  /etc/flannel /var/lib/kbootstrap /etc/sysctl.d/90-kbootstrap.conf /etc/modules-load.d/kbootstrap.conf 2>/dev/null
ls -A /var/lib/etcd /var/lib/kubelet /var/lib/containerd 2>/dev/null | grep -v ':$' | grep .
grep -l kbootstrap /etc/hosts /etc/systemd/system/* 2>/dev/null
grep -oE '/(run/containerd|var/lib/kubelet/pods)/' /proc/mounts | sort -u
ip -brief link | grep -oE '^(flannel|cni0)[^@ ]*'
ls /run/netns 2>/dev/null | grep -o '^cni-' | sort -u
ps -eo comm=,args= | grep -oE '^(etcd|kube|flanneld|nginx|keepalived)[^ ]*|/opt/k[b]ootstrap/[^ ]*' | sort -u
true"""


def installed_state(testbed: Testbed) -> dict[str, str]:
    """Return each host's cluster-related files, mounts, interfaces and processes."""
    return testbed.on_all(_INSTALLED_STATE)


def running_units(testbed: Testbed) -> dict[str, set[str]]:
    """Return the running services of each host, with their invocation IDs and start times."""
    return {host: set(text.splitlines()) for host, text in testbed.on_all(_RUNNING).items()}


def pods(testbed: Testbed) -> set[str]:
    """Return every container in the cluster, with its pod and restart count."""
    columns = "custom-columns=:.metadata.name,:.status.containerStatuses[*].containerID"
    return set(testbed.kubectl(f"get pods --all-namespaces --no-headers --output={columns}").splitlines())


def contents(testbed: Testbed, hosts: list[str]) -> dict[str, str]:
    """Return a snapshot for detecting changes on each host: digests of its files, units and packages."""
    return testbed.on_all(f"bash -c {quote(_CONTENT)} || true", hosts)


def vip_holders(testbed: Testbed, hosts: list[str] | None = None) -> list[str]:
    """The hosts that have the VIP on an interface."""
    seen = testbed.on_all(f"ip -4 -oneline address show to {testbed.spec.vip}/32", hosts or testbed.control_planes)
    return [host for host, text in seen.items() if text]


def footprint(lab: str) -> list[str]:
    """Return everything on this machine that is named after a lab, without using the lab's code."""
    commands = ("ip -o link", "ip netns list", "cat /proc/self/mountinfo", "ls /run/lock /run/systemd/nspawn")
    lines = [line for command in commands for line in _output(command).splitlines()]
    lines += map(str, Path("/var/lib/kbootstrap-lab").glob("*"))
    lines += map(str, (Path.home() / ".cache/kbootstrap/lab").glob("*"))
    lines += [directory for directory, _, _ in os.walk("/sys/fs/cgroup")]
    return [line for line in lines if lab in line] + list(showing(lab))


def showing(text: str, lab: str | None = None) -> Iterator[str]:
    """Processes, but our own, with this text in their command line or, if they are a host's of this lab (default:
    any process), in their environment.
    """
    for directory in Path("/proc").glob("[0-9]*"):
        if int(directory.name) == os.getpid():
            continue
        with suppress(OSError):
            content = (directory / "cmdline").read_bytes()
            if lab is None or lab in (directory / "cgroup").read_text():
                content += (directory / "environ").read_bytes()
            if text.encode() in content:
                yield f"process {directory.name}: {(directory / 'comm').read_text().strip()}"


def _output(command: str) -> str:
    return subprocess.run(command.split(), capture_output=True, text=True, check=False).stdout
