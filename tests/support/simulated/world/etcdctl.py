"""etcdctl and etcdutl."""

import base64
import json

from tests.support.simulated.shell.programs import for_each, joined, options, program
from tests.support.simulated.shell.syntax import Unsupported
from tests.support.simulated.world import etcd
from tests.support.simulated.world.host import INSTALLED

DB_BYTES = 2**21


def _client_url(member):
    return member.url.replace(":2380", ":2379") if member.name else ""


def _header(server):
    return {"cluster_id": server.database.cluster, "member_id": server.id, "revision": server.database.revision}


@program(table=INSTALLED)
def etcdctl(shell, *arguments):
    found, words = options(arguments, "w|write-out= endpoints=", lenient=True)

    def setting(name):
        return found.get(name) or shell.variables.get(f"ETCDCTL_{name.upper()}") or ""

    def connect(urls):
        return etcd.connect(shell.host, urls, *(shell.disk.text(setting(name)) for name in ("cert", "cacert")))

    server = connect(urls := setting("endpoints"))
    if words[0] == "endpoint":
        urls = [*filter(None, map(_client_url, server.database.members))] if "cluster" in found else urls.split(",")
        entries = [entry for url in urls if (entry := _endpoint(connect, url, words[1]))]
        shell.print(json.dumps(entries, separators=(",", ":")) + "\n")
        return len(entries) == len(urls) and all(entry.get("health", True) for entry in entries)
    if server.is_learner:
        raise OSError("Error: etcdserver: rpc not supported for learner")
    if found.get("consistency") != "s" and words[0] not in ("snapshot", "defrag"):
        server.require_quorum()
    match words:
        case ["member", "list"]:
            return _list(server.database.members, found.get("w"))
        case ["member", verb, subject]:
            return _reconfigure(server, verb, subject, found)
        case ["move-leader", member]:
            return server.commit(leader=int(member, 16))
        case ["snapshot", "save", file]:
            return shell.write(file, str(server.database))
        case ["get" | "del" as verb, first, *end]:
            end = end[0] if end else "\xff" if "from-key" in found else first + ("\xff" if "prefix" in found else "\0")
            keys = sorted(key for key in server.database.data if first <= key < end)
            return _get(server, keys, found) if verb == "get" else for_each(shell, keys, lambda k: server.put(k, None))
        case ["put", key, *value]:
            server.put(key, value[0] if value else shell.read())
            return json.dumps({"header": _header(server)})
        case ["txn"]:
            if len(text := shell.read()) > int(server.process.flags.get("max-request-bytes", 1572864)):
                raise OSError("Error: etcdserver: request is too large")
            if not text.startswith("\n"):  # the only comparison that is sent fails
                return "FAILURE\n"
            return for_each(shell, text.split()[1::2], lambda key: server.put(key, None))
        case ["downgrade", "cancel"]:
            raise OSError("Error: etcdserver: no inflight downgrade job")
        case ["alarm" | "compaction" | "defrag", *_]:
            return "{}\n" if found.get("w") == "json" else ""
    raise Unsupported(f"etcdctl {words}")


def _endpoint(connect, url, query):
    """The entry of the JSON output; None if there is none for a member that does not respond."""
    try:
        server = connect(url)
    except OSError as error:
        return {"endpoint": url, "health": False, "error": str(error)} if query == "health" else None
    database = server.database
    if query == "health":
        is_healthy = bool(server.leader) and not server.is_learner
        return {"endpoint": url, "health": is_healthy, "error": "" if is_healthy else "failed to commit proposal"}
    if query == "hashkv":
        return {"HashKV": {"header": _header(server), "hash": database.hash, "compact_revision": -1}}
    status = {"header": _header(server), "version": server.process.version, "leader": server.leader, "raftTerm": 2}
    status |= {"raftIndex": database.index, "raftAppliedIndex": database.index, "isLearner": server.is_learner}
    return {"Endpoint": url, "Status": status | {"dbSize": DB_BYTES, "dbSizeInUse": DB_BYTES}}


def _list(members, form):
    if form != "json":
        return joined(
            f"{one.id:x}, {'started' if one.name else 'unstarted'}, {one.name}, {one.url}, {_client_url(one)}, "
            + str(one.is_learner).lower()
            for one in members
        )
    listed = [
        {"ID": one.id, "peerURLs": [one.url], "isLearner": one.is_learner}
        | ({"name": one.name, "clientURLs": [_client_url(one)]} if one.name else {})
        for one in members
    ]
    return json.dumps({"members": listed})


def _reconfigure(server, verb, subject, found):
    """Change the membership, with the refusals of etcd's --strict-reconfig-check."""
    members, present = {one.id: one for one in server.database.members}, {one.id for one in server.peers}
    voters = {one.id for one in members.values() if not one.is_learner}

    def require(condition, error):
        if not condition:
            raise OSError(f"Error: etcdserver: {error}")

    if verb == "add":
        require(all(one.url != found["peer-urls"] for one in members.values()), "Peer URLs already exists")
        require(voters == {*members}, "too many learner members in cluster")
        require(voters <= present, "unhealthy cluster")
        members[new] = etcd.Member(new := server.host.world.new_id(), "", found["peer-urls"], "learner" in found)
    else:
        require((member := int(subject, 16)) in members, "member not found")
        if verb == "promote":
            require(member in present - voters, "can only promote a learner member which is in sync with leader")
            members[member] = members[member]._replace(is_learner=False)
        else:
            require(2 * len(voters & present - {member}) > len(voters - {member}), "unhealthy cluster")
            del members[member]
    server.commit(members=(*members.values(),))


def _get(server, keys, found):
    shown = keys[: int(found.get("limit", len(keys)))]
    pairs = [(key, "" if "keys-only" in found else server.database.data[key]) for key in shown]
    if found.get("w") != "json":
        return joined(text for pair in pairs for text in pair["print-value-only" in found :])
    encoded = ([base64.b64encode(text.encode()).decode() for text in pair] for pair in pairs)
    entries = [{"key": key, "value": value} for key, value in encoded]
    return json.dumps({"header": _header(server), "kvs": entries, "count": len(keys)})


@program(table=INSTALLED)
def etcdutl(shell, *arguments):
    found, (_, verb, file) = options(arguments, "", lenient=True)
    saved = etcd.Database.parse(shell.read(file))
    if verb == "status":
        status = {"hash": saved.hash, "revision": saved.revision, "totalKey": len(saved.data), "totalSize": DB_BYTES}
        return json.dumps(status)
    revision = saved.revision + int(found.get("bump-revision", 0))
    return etcd.bootstrap(shell.host, shell.path(found["data-dir"]), found, data=saved.data, revision=revision)
