"""Backups and changes as someone makes them who can write to a target, and knows only the public recipient."""

import gzip
import hashlib
import json
import re

import pyrage

from kbootstrap.agent.files import json_line
from kbootstrap.agent.storage.names import parse_segments
from kbootstrap.agent.storage.signatures import signed_listing
from kbootstrap.pki.backup_signing import new_signing_key, sign
from tests.support.backup_files import manifest_entry, tar_of

SIGNATURES = ("kept", "removed", "own key", "own key, claiming the endorsements", "overridden")
"""What a forger can do about the signature."""


def forge_backup(directory, model, signature, *, name=None):
    """Write a backup with other content and correct digests, in place of `model` or with another ID. Return the ID."""
    name, text = name or model, (directory / f"{model}.json").read_bytes()
    listing = json.loads(text)
    genuine = listing.pop("signature", None)
    members = {"etcd.db": b"forged", "keys.tar": tar_of({}), "inventory.yml": b"cluster: {}\n"}
    made, host = re.fullmatch(r".*-(\d{8}T\d{6}Z)-(.*)", name).groups()
    listing |= {"id": name, "host": host, "made": re.sub(r"(....)(..)(..T..)(..)", r"\1-\2-\3:\4:", made)}
    listing |= {"revision": listing["revision"] + 1000, "files": {k: manifest_entry(v) for k, v in members.items()}}
    plain = tar_of({"manifest.json": json_line(listing), **members})
    encrypted = pyrage.encrypt(plain, [*map(pyrage.x25519.Recipient.from_str, listing["recipients"])])
    listing["file"] = {"name": f"{name}.tar.age", **manifest_entry(encrypted)}
    if signature.startswith("own key"):
        endorsements = (*genuine["endorsements"], (genuine["signer"], genuine["value"])) if "," in signature else ()
        key = new_signing_key()._replace(endorsements=endorsements)
        content = signed_listing(listing, key, lambda message: sign(key, message))
    elif signature == "overridden":  # of a repeated field, a parser takes the last
        content = text.rstrip()[:-1] + b"," + json_line(listing)[1:]
    else:
        content = json_line(listing | ({"signature": genuine} if signature == "kept" else {}))
    (directory / f"{name}.tar.age").write_bytes(encrypted)
    (directory / f"{name}.json").write_bytes(content)
    return name


def forge_segment(file, recipient, tag=b""):
    """Replace a segment by one that writes `/forged` in each of its revisions. Return the new file."""
    [name] = parse_segments([file.name])
    revisions = range(name.after + 1, name.last + 1)
    events = [{"kv": {"key": "L2ZvcmdlZA==", "value": "eA==", "mod_revision": number}} for number in revisions]
    plain = gzip.compress(b"%d %s" % (name.until, json_line({"Events": events}))) + tag
    encrypted = pyrage.encrypt(plain, [recipient])
    forged = file.with_name(str(name._replace(digest=hashlib.sha256(encrypted).hexdigest()[:16])))
    file.unlink()
    forged.write_bytes(encrypted)
    return forged
