"""etcd. Each member keeps its copy of the data on its disk, so that moving or deleting files has its real effect."""

import json
import posixpath
import zlib
from dataclasses import asdict, dataclass, field, replace
from functools import cached_property
from typing import NamedTuple

from kbootstrap.backups.archives.protobuf import encode
from tests.support.simulated.shell.disk import to_text
from tests.support.simulated.world import systemd
from tests.support.simulated.world.host import DAEMONS, Host, Process
from tests.support.simulated.world.trust import is_trusted

_DATABASE, _LOG = "member/snap/db", f"member/wal/{0:016x}-{0:016x}.wal"


class Member(NamedTuple):
    id: int
    name: str
    """Empty until it has started."""
    url: str
    is_learner: bool = False


@dataclass(frozen=True, eq=False)
class Database:
    cluster: int
    members: tuple
    data: dict = field(default_factory=dict)
    revision: int = 1
    index: int = 1
    leader: int = 0
    started: tuple = ()
    """The IDs of the members that have been part of a quorum."""

    @cached_property
    def text(self):
        return json.dumps(asdict(self))

    def __str__(self):
        return self.text

    @property
    def hash(self):
        return zlib.crc32(json.dumps(self.data).encode())

    @classmethod
    def parse(cls, text):
        try:
            return cls(**json.loads(text))
        except ValueError:
            raise OSError("Error: snapshot file integrity check failed") from None


class _Log(NamedTuple):
    member: int
    cluster: int
    index: int

    def __str__(self):
        """The records of a WAL: metadata, the last entry, and the state in which that is committed."""
        contents = (encode(self.member, self.cluster), encode(0, 2, self.index), encode(2, 0, self.index))
        records = (encode(kind, 0, content) for kind, content in enumerate(contents, 1))
        return to_text(b"".join(len(one).to_bytes(8, "little") + one + bytes(-len(one) % 8) for one in records))


def store(host, directory, member, database):
    for name, data in ((_DATABASE, database), (_LOG, _Log(member, database.cluster, database.index))):
        host.disk.put(f"{directory}/{name}", data, modified=host.now)


def bootstrap(host, directory, settings, **contents):
    """Write the data of a new cluster's member. As in etcd, the IDs depend only on the URLs and the token."""
    token, pairs = settings.get("initial-cluster-token"), settings["initial-cluster"].split(",")
    urls = dict(pair.split("=") for pair in pairs)
    members = {name: Member(zlib.crc32(f"{url}{token}".encode()), name, url) for name, url in urls.items()}
    if settings["name"] not in members:
        raise OSError(f"couldn't find local name {settings['name']} in the initial cluster configuration")
    database = Database(sum(one.id for one in members.values()), (*members.values(),), **contents)
    store(host, directory, members[settings["name"]].id, database)


class Server(NamedTuple):
    """A running member."""

    host: Host
    process: Process

    @property
    def directory(self):
        return posixpath.join(self.process.directory, self.process.flags["data-dir"])

    @property
    def database(self):
        entry = self.host.disk.find(f"{self.directory}/{_DATABASE}")
        return entry.data if entry and isinstance(entry.data, Database) else None

    @property
    def id(self):
        return self.host.disk.find(f"{self.directory}/{_LOG}").data.member

    @property
    def is_learner(self):
        return any(one.is_learner and one.id == self.id for one in self.database.members)

    def reaches(self, other):
        if self.process is other.process or not (self.process.unit and other.process.unit):
            return self.process is other.process
        own, theirs = self.process.loaded, other.process.loaded
        pairs = ((own, theirs), (theirs, own))
        return all(is_trusted(one["peer-cert-file"], two["peer-trusted-ca-file"]) for one, two in pairs)

    def accepts(self, certificate, ca):
        loaded = self.process.loaded
        return "cert-file" not in loaded or (
            is_trusted(certificate, loaded["trusted-ca-file"]) and is_trusted(loaded["cert-file"], ca)
        )

    @property
    def peers(self):
        """The members that it is connected to, including itself."""
        cluster = self.database.cluster
        return [one for one in servers(self.host.world) if one.database.cluster == cluster and self.reaches(one)]

    @property
    def leader(self):
        """The leader's ID; 0 without a quorum."""
        voters = {one.id for one in self.database.members if not one.is_learner}
        present = [one.id for one in self.peers if one.id in voters]
        if 2 * len(present) <= len(voters):
            return 0
        return self.database.leader if self.database.leader in present else present[0]

    def require_quorum(self):
        if not self.leader:
            raise OSError("Error: context deadline exceeded")

    def commit(self, **changes):
        self.require_quorum()
        database = replace(self.database, index=self.database.index + 1, **changes)
        for peer in self.peers:
            store(peer.host, peer.directory, peer.id, database)
        self.host.world.is_settled = False

    def put(self, key, value):
        """Write a key, or delete it if the value is None."""
        data = {name: text for name, text in {**self.database.data, key: value}.items() if text is not None}
        self.commit(data=data, revision=self.database.revision + 1)


def servers(world):
    found = (Server(host, process) for host, process in world.processes("etcd"))
    return [server for server in found if server.database]


def connect(host, urls, certificate, ca):
    """The first member that responds at one of the URLs. Raises OSError if there is none."""
    for url in urls.split(","):
        is_local = "127.0.0.1" in url or url.startswith("unix")
        for server in servers(host.world):
            listens = url in server.process.flags["listen-client-urls"] and (server.host is host or not is_local)
            if listens and server.accepts(certificate, ca):
                return server
    raise OSError("Error: context deadline exceeded")


def _start(host, process):
    own, variables = Server(host, process), process.environment.items()
    settings = {name[5:].lower().replace("_", "-"): value for name, value in variables if name.startswith("ETCD_")}
    settings |= process.flags
    url = settings["initial-advertise-peer-urls"]
    if own.database:
        if "force-new-cluster" in settings:
            store(host, own.directory, own.id, replace(own.database, members=(Member(own.id, settings["name"], url),)))
        _require_member(own)
    elif host.disk.find(f"{own.directory}/member"):
        raise OSError("panic: failed to open database")
    elif settings.get("initial-cluster-state") == "existing":
        _join(own, settings["name"], url)
    else:
        bootstrap(host, own.directory, settings)
        if any(own.id in peer.database.started for peer in own.peers):
            host.disk.remove(f"{own.directory}/member")
            raise OSError("member has already been bootstrapped")


def _join(own, name, url):
    for peer in filter(own.reaches, servers(own.host.world)):
        members = peer.database.members
        if added := next((one for one in members if one.url == url and not one.name), None):
            peer.commit(members=tuple(one._replace(name=name) if one is added else one for one in members))
            return store(own.host, own.directory, added.id, peer.database)
    raise OSError("error validating peerURLs: member count is unequal")


def _require_member(server):
    newest = max((one.database for one in (server, *server.peers)), key=lambda database: database.index)
    if all(one.id != server.id for one in newest.members):
        raise OSError("the member has been permanently removed from the cluster")
    return newest


def settle(world):
    """Let members catch up, and end those that were removed or have lost their data."""
    for host, process in world.processes("etcd"):
        server = Server(host, process)
        try:
            if not server.database:
                raise OSError("panic: the data directory is gone")
            newest = _require_member(server)
        except OSError as error:
            systemd.crash(host, process.unit, str(error))
            continue
        if newest.index > server.database.index and any(peer.leader for peer in server.peers):
            store(host, server.directory, server.id, newest)
    for server in servers(world):
        if server.leader and server.process.unit == "etcd.service" and not server.process.is_registered:
            server.host.processes[server.process.pid] = server.process._replace(is_registered=True)
            systemd.run_commands(server.host, server.process.unit, "ExecStartPost")
        if (leader := server.leader) and (server.id not in server.database.started or leader != server.database.leader):
            server.commit(leader=leader, started=(*{*server.database.started, server.id},))


DAEMONS["etcd"] = _start
