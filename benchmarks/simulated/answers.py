"""The output of a simulated host for kbootstrap's fact scripts.

An unknown command prints nothing, as on a real host that lacks the binary.
"""

import io
import json
import re
import shlex
import tarfile
import time
from collections.abc import Callable, Iterator, Mapping
from hashlib import sha256
from pathlib import PurePosixPath

from benchmarks.simulated.machine import Machine
from benchmarks.simulated.recorded import listening
from kbootstrap.checks.vip import STATES, has_address
from kbootstrap.components.control_plane import etcd, kube_apiserver, kube_controller_manager
from kbootstrap.components.endpoint import health
from kbootstrap.components.endpoint.keepalived import ENDPOINT_VIP
from kbootstrap.components.etcd.bootstrap import IS_JOINING
from kbootstrap.components.etcd.members import INSTALLED, MEMBER_LIST, STATUS
from kbootstrap.components.host.hosts_file import HOSTS_FILE
from kbootstrap.components.host.packages import ALL
from kbootstrap.components.node import flannel
from kbootstrap.components.node.cni_migration import USES_OTHER_CNI
from kbootstrap.components.node.cni_plugins import CNI_BIN
from kbootstrap.components.node.images import DIGEST_LABEL, PINNED_LABEL, ImportedImages
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.engine.journal import HOST_JOURNAL
from kbootstrap.facts.installed.binaries import checksum_path
from kbootstrap.facts.installed.certificates import CERTIFICATE_DIRS, CertificateFiles
from kbootstrap.facts.installed.flags import UnitFlags
from kbootstrap.facts.installed.maintenance import MAINTENANCE
from kbootstrap.facts.installed.versions import VersionsInUse
from kbootstrap.facts.network.pod_network import Flannel
from kbootstrap.facts.network.ports import Listeners
from kbootstrap.facts.network.proxies import ProxyUpstreams
from kbootstrap.facts.network.resolver import Resolver
from kbootstrap.facts.system.identity import Identity
from kbootstrap.facts.system.paths import ABSENT
from kbootstrap.facts.system.units import UnitState
from kbootstrap.health.preflight.software import STATIC_PODS
from kbootstrap.layouts.setup import IN_ADOPTION, IS_FOREIGN
from kbootstrap.planning.order import RECORDED_ORDER
from kbootstrap.planning.versions import ETCD_VERSION, VERSIONS

OTHER_PACKAGES = 300
"""The number of packages on a bare Debian host."""
GIB = 2**30

_NO = frozenset(one.command for one in (STATIC_PODS, IS_JOINING, INSTALLED, USES_OTHER_CNI, IS_FOREIGN, IN_ADOPTION))
"""The guard commands that fail on a healthy host; all others succeed."""

_QUESTIONS = re.compile(r"\(:\n(.*?)\n\) 2>/dev/null </dev/null( \|)?", re.DOTALL)
_END = re.compile(r"^printf '\\n%s\\n' (\w+)$", re.MULTILINE)
_SEPARATOR = "\n); printf '\\036'\n"
_GUARD = re.compile(
    r"^if (?:\( )?(.*?)(?:\n\) >/dev/null)?; then echo yes; else echo no; fi$", re.DOTALL | re.MULTILINE
)
_JOURNAL = re.compile(rf"tail -n (\d+) {HOST_JOURNAL}")
_PEERS = re.compile(r"set -- .*?((?: [\d.]+:\d+)+)\nperl ")
_UNIT_RUNS = re.compile(r"date .*NRestarts\S* (.*)")
_CERTIFICATE = re.compile(r"client-certificate-data: (\S+)")


def answer(machine: Machine, script: str) -> bytes | None:
    """The output for a batch of fact scripts; None if the script is not such a batch."""
    end = _END.search(script)
    if end is None:
        return None
    first: list[bytes] = []
    waiting: list[bytes] = []  # the script lists them in the reverse order of their outputs
    for questions, waits in _QUESTIONS.findall(script):
        (waiting if waits else first).append(_answer(machine, questions))
    return b"".join(b"%b\n%b\n" % (text, end[1].encode()) for text in (*first, *reversed(waiting)))


def _answer(machine: Machine, questions: str) -> bytes:
    if questions.endswith("then echo yes; else echo no; fi"):
        return _guards(machine, questions)
    for begins, answers in _BATCHES.items():
        if questions.startswith(begins):
            return answers(machine, questions)
    if "$api_time" in questions:  # the smoke test's requests are in no batch, and get no response
        return machine.api.answer(questions)
    *first, last = questions.split(_SEPARATOR)
    return b"\x1e".join(output(machine, command) for command in (*(one.removeprefix("( ") for one in first), last))


def output(machine: Machine, command: str) -> bytes:
    """The output of a read-only command."""
    if "endpoint status --cluster" in command or "endpoint health" in command:
        return json.dumps([{"endpoint": "", "health": True, "Status": {}}] * len(machine.cluster.etcd_members)).encode()
    if units := _UNIT_RUNS.match(command):
        started = time.strftime("%a %F %T UTC", time.gmtime(machine.restarted_at))
        shown = [f"{_RUNS}\nNRestarts=0\nExecMainStartTimestamp={started}"] * len(units[1].split())
        return f"{int(time.time())}\n".encode() + "\n\n".join(shown).encode()
    if peers := _PEERS.match(command):
        return "".join(f"{peer} open\n" for peer in peers[1].split()).encode()
    if journal := _JOURNAL.match(command):
        return "".join(machine.journal[-int(journal[1]) :]).encode()
    is_dns_query = command.startswith("query=") and command.endswith("\nwait")
    return _SINGLES[command](machine).encode() if command in _SINGLES else b"host 10.96.0.10 0\n" * is_dns_query


def _paths(machine: Machine, questions: str) -> bytes:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for path in shlex.split(questions.partition("\n")[0].partition(" -- ")[2]):
            stat = machine.files.get(path, ABSENT)
            if stat.exists:
                entry = tarfile.TarInfo(path)
                entry.mode, entry.uname, entry.gname, entry.linkname = stat.mode, stat.owner, stat.group, stat.target
                entry.type = {"directory": tarfile.DIRTYPE, "link": tarfile.SYMTYPE}.get(stat.kind, tarfile.REGTYPE)
                entry.size = len(stat.content)
                tar.addfile(entry, io.BytesIO(stat.content))
    return archive.getvalue()


def _units(machine: Machine, questions: str) -> bytes:
    """Every running unit was started with its current files."""
    names = shlex.split(questions.partition("\n")[0])[3:]
    running = [UnitState(name, machine.units[name]) for name in names if name in machine.units]
    stats = {str(path): machine.files.get(str(path), ABSENT) for unit in running for path in unit.inputs}
    links = "".join(f"{path}\t{stat.target}\n" for path, stat in stats.items() if stat.kind == "link")
    files = "".join(
        f"{sha256(stat.content).hexdigest()}  {path}\n" for path, stat in stats.items() if stat.kind == "file"
    )
    inputs = f"\nlinks\n{links}\nfiles\n{files}"
    blocks = "\n\n".join([_RUNS] * len(running))
    started = UnitState.parse(running, f"{blocks}\n\nstamps\n{inputs}".encode())
    stamps = "".join(f"{unit.unit}:{state.inputs}\n" for unit, state in started.items())
    shown = "\n\n".join(_RUNS if name in machine.units else _IS_NOT_THERE for name in names)
    return f"{shown}\n\nstamps\n{stamps}{inputs}".encode()


_RUNS = "LoadState=loaded\nActiveState=active\nSubState=running\nUnitFileState=enabled\nNeedDaemonReload=no"
_IS_NOT_THERE = "LoadState=not-found\nActiveState=inactive\nSubState=dead\nUnitFileState=\nNeedDaemonReload=no"


def _guards(machine: Machine, questions: str) -> bytes:
    elsewhere = () if machine.host == machine.cluster.control_planes[0] else machine.cluster.vips
    failing = _NO | {has_address(vip).command for vip in elsewhere}
    return b"".join(b"no\n" if command in failing else b"yes\n" for command in _GUARD.findall(questions))


def _deliveries(machine: Machine, _questions: str) -> bytes:
    return "".join(
        f"file {path} 755 1000 1\n{checksum_path(PurePosixPath(path))}:{digest} 1000 1\n"
        for path, digest in machine.delivered.items()
    ).encode()


def _health(_machine: Machine, questions: str) -> bytes:
    return "".join(f"answer {number} 200 0.004 \n" for number in range(questions.count("answer "))).encode()


def _disks(_machine: Machine, questions: str) -> bytes:
    paths = shlex.split(questions.partition("\n")[0].removeprefix("find -H ").partition(" -maxdepth")[0])
    if "-mindepth" in paths:  # the command of DirectoryEntries begins like this script
        return b""
    return f"{100 * GIB} {80 * GIB} 6000000 5000000 /\n".encode() * len(paths)


_BATCHES: Mapping[str, Callable[[Machine, str], bytes]] = frozendict(
    {
        "tar --create": _paths,
        "systemctl show --property=Id,LoadState": _units,
        "stat -c 'file": _deliveries,
        "curl --disable --parallel": _health,
        "find -H ": _disks,
        f"[ -s {CNI_BIN}/": lambda _machine, questions: "\n".join(re.findall(r"echo (\S+)", questions)).encode(),
    }
)
"""The handlers, by the prefix of a fact class's script."""


def _identity(machine: Machine) -> str:
    """The first control-plane host holds the VIP."""
    addresses = [(machine.host.address, 16)]
    if machine.host == machine.cluster.control_planes[0]:
        addresses += [(vip, 32) for vip in machine.cluster.vips]
    interface = {
        "ifname": "eth0",
        "mtu": 1500,
        "address": "02:00:" + ":".join(f"{byte:02x}" for byte in machine.host.address.packed),
        "addr_info": [{"family": "inet", "local": str(ip), "prefixlen": prefix} for ip, prefix in addresses],
    }
    return (
        f"os=debian\nos_version=13\ncodename=trixie\nhostname={machine.host.name}\nkernel=6.12.0\narch=x86_64\n"
        f"machine_id={machine.host.name}\ncpus=4\nMemTotal: {8 * GIB // 1024} kB\nSwapTotal: 0 kB\n"
        f"clock={time.time()}\nsystemd=yes\ncgroup=2\nssh_client=198.18.0.1\nssh_port=22\nsources=yes\n"
        f"addresses={json.dumps([interface])}\nroutes={_routes(machine)}\n"
    )


def _routes(machine: Machine) -> str:
    """flannel creates one for each node."""
    return json.dumps([{"dst": part, "dev": "flannel.1"} for part in machine.api.ranges])


def _flannel(machine: Machine) -> str:
    own = machine.api.ranges[machine.cluster.nodes.index(machine.host)]
    return f"subnet {own}\n" + "".join(f"route {cidr}\n" for cidr in machine.api.ranges)


def _packages(_machine: Machine) -> str:
    return "".join(f"{name} 1.0-1\n" for name in (*ALL, *(f"package-{number}" for number in range(OTHER_PACKAGES))))


def _versions(fact: VersionsInUse) -> Callable[[Machine], str]:
    """The running binaries are those that the symlinks point to."""

    def lines(machine: Machine) -> Iterator[str]:
        for program in fact.binaries:
            directory = f"{fact.directory}/{program}"
            if version := machine.files.get(f"{directory}/current", ABSENT).target:
                yield f"{program} {version} {directory}/{version}/{program}\n"

    return lambda machine: "".join(lines(machine))


def _flags(unit: UnitFlags) -> Callable[[Machine], str]:
    return lambda machine: "".join(f"{line}\n" for line in machine.text(unit.path).splitlines() if line[:4] == "  --")


def _images(machine: Machine) -> str:
    rows = (f"{name} {DIGEST_LABEL}={digest},{PINNED_LABEL}=pinned\n" for name, digest in machine.images.items())
    return "".join(("REF LABELS\n", *rows))


def _certificates(machine: Machine) -> str:
    found = []
    for path, stat in machine.files.items():
        if path.startswith(CERTIFICATE_DIRS) and path.endswith((".crt", ".conf")):
            embedded = _CERTIFICATE.search(text := stat.content.decode())
            found.append(f"file {path}\n{f'data {embedded[1]}' if embedded else text}\n")
    return "".join(found)


def _members(machine: Machine) -> str:
    members = [
        {"ID": int(host.address), "name": host.name, "peerURLs": [etcd.peer_url(host)]}
        for host in machine.cluster.etcd_members
    ]
    return json.dumps({"members": members})


def _member(machine: Machine) -> str:
    """The first member is the leader."""
    header = {"member_id": int(machine.host.address), "revision": 4030}
    leader = int(machine.cluster.etcd_members[0].address)
    output = {"header": header, "leader": leader, "version": "3.6.16", "raftTerm": 2, "raftIndex": 4696}
    return json.dumps([{"Status": output | {"raftAppliedIndex": 4696, "dbSize": 2879488, "dbSizeInUse": 1150976}}])


def _known_order(machine: Machine) -> str:
    lines = machine.text(HOSTS_FILE).splitlines()
    return "\n".join(line.partition(" ")[2] for line in lines if line[:1].isdigit())


_SINGLES: Mapping[str, Callable[[Machine], str]] = frozendict(
    {
        Identity().command: _identity,
        STATES.command: lambda _: " VRRP Instance = api\n   State = BACKUP\n",
        MAINTENANCE.command: lambda _: "{}",
        InstalledPackages().command: _packages,
        VERSIONS.command: _versions(VERSIONS),
        ETCD_VERSION.command: _versions(ETCD_VERSION),
        kube_apiserver.FLAGS.command: _flags(kube_apiserver.FLAGS),
        kube_controller_manager.FLAGS.command: _flags(kube_controller_manager.FLAGS),
        Flannel(flannel.SUBNET_FILE, flannel.LINK, flannel.LINK6).command: _flannel,
        RECORDED_ORDER.command: _known_order,
        STATUS.command: _member,
        MEMBER_LIST.command: _members,
        ImportedImages().command: _images,
        CertificateFiles().command: _certificates,
        Listeners().command: lambda _: listening(),
        Resolver().command: lambda _: "\nlist=own\nnameserver 198.18.0.1\n",
        ENDPOINT_VIP.command: lambda machine: "".join(map(str, machine.cluster.vips)),
        ProxyUpstreams(health.SCRIPT).command: lambda machine: "".join(
            f"{host.address}\tin\tready\t-\n" for host in machine.cluster.control_planes
        ),
    }
)
"""The handlers, by the fact's command."""
