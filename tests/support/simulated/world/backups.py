"""The programs that maintain etcd. Backups are real archives, without targets or changes."""

import json
import re
from functools import partial

import pyrage

from kbootstrap.agent.storage.signatures import parse_key_file, signed_listing
from kbootstrap.components.etcd.backup import JOB, LAST_RESULT
from kbootstrap.layouts.kubeadm import FUNCTIONS
from kbootstrap.pki.backup_signing import sign
from tests.support.simulated.shell.disk import Entry, to_bytes, to_text
from tests.support.simulated.shell.files import archive
from tests.support.simulated.shell.filters import digest
from tests.support.simulated.shell.programs import program
from tests.support.simulated.shell.syntax import Unsupported
from tests.support.simulated.world import etcd
from tests.support.simulated.world.apiserver import timestamp
from tests.support.simulated.world.systemd import setting

NEEDS_OPENAT2 = "/etc/needs-openat2"
"""On a host with this file, a program of the backups fails in a unit with RestrictSUIDSGID."""


@program("agent-backup")
def etcd_backup(shell, verb, *arguments):
    settings = json.loads(shell.read(str(JOB.config)))["config"]
    if verb == "run":
        return _back_up(shell, settings)
    if verb == "self-test":
        return _self_test(shell)
    if verb == "note":
        if shell.disk.find(f"{settings['directory']}/{arguments[0]}.json"):
            shell.write(f"{settings['directory']}/{'.'.join(arguments)}.json", shell.read())
    elif verb not in ("refresh", "show-changes", "show-others"):
        raise Unsupported(f"etcd-backup {verb}")
    return 0


@program("agent-defrag")
def etcd_defrag(shell, _verb):
    """It needs all members."""
    return shell.call("etcdctl", "endpoint", "health", "--cluster")


def _self_test(shell):
    restrictions = setting(shell.host, shell.variables.get("UNIT", ""), "RestrictSUIDSGID")
    if shell.disk.find(NEEDS_OPENAT2) and restrictions[-1:] == ["yes"]:
        raise OSError("Function not implemented")
    return 0


def _measure(text):
    return {"sha256": digest(text), "bytes": len(text)}


def _signed(shell, settings, listing):
    file = settings.get("signing_key", "")
    if not (file and shell.disk.find(file) and (key := parse_key_file(to_bytes(shell.read(file))))):
        return json.dumps(listing) + "\n"
    return to_text(signed_listing(listing, key, partial(sign, key)))


def _back_up(shell, settings):
    host, disk = shell.host, shell.disk
    if not (process := host.running("etcd")):
        raise OSError(f"the etcd member of {host.name} does not respond")
    host.world.now += 1
    database, made = etcd.Server(host, process).database, timestamp(host.now)
    name = f"{settings['cluster']}-{re.sub('[-:]', '', made)}-{settings['host']}"
    name += "".join(f"-fork-{fork['id']}" for fork in settings.get("forks", ())[:1])
    keys = {path + rest: one for path in settings["keys"] for rest, one in disk.tree(f"/{path}").items()}
    if settings["layout"] and disk.find("/etc/kubernetes/admin.conf"):
        keys[settings["encryption"][1:]] = Entry("f", host.sh(f"{FUNCTIONS}cluster_key {settings['encryption']}"))
    files = {"etcd.db": str(database), "keys.tar": archive(keys.items())}
    files["inventory.yml"] = shell.read(settings["inventory"])
    manifest = {"kind": "kbootstrap-backup/v1", "id": name, "cluster": settings["cluster"], "host": settings["host"]}
    manifest |= {"cluster_id": f"{database.cluster:x}", "made": made, "revision": database.revision}
    manifest |= {"keys": len(database.data), "hash": database.hash, "db_bytes": len(str(database))}
    manifest |= {"etcd": process.version, "kubernetes": settings["kubernetes"]}
    identity = shell.read(settings["identity"]) if disk.find(settings["identity"]) else ""
    manifest["cluster_uid"] = "".join(re.findall(r'"id":"(.*?)"', identity)[:1])
    manifest["forks"] = settings.get("forks", [])
    manifest["recipients"] = re.findall(r"age1\w+", shell.read(settings["recipients"]))
    manifest["files"] = {file: _measure(text) for file, text in files.items()}
    plain = archive((file, Entry("f", text)) for file, text in {"manifest.json": json.dumps(manifest), **files}.items())
    recipients = map(pyrage.x25519.Recipient.from_str, manifest["recipients"])
    encrypted = to_text(pyrage.encrypt(to_bytes(plain), [*recipients]))
    listing = manifest | {"file": {"name": f"{name}.tar.age", **_measure(encrypted)}}
    disk.put(f"{settings['directory']}/{name}.tar.age", encrypted, modified=host.now)
    disk.put(f"{settings['directory']}/{name}.json", _signed(shell, settings, listing), modified=host.now)
    disk.put(str(LAST_RESULT), json.dumps({"at": made, "ok": True, "id": name}))
    return f"begin snapshot\n{name}\n"
