"""The last moment at which a deleted namespace had its application."""

from base64 import b64encode
from datetime import UTC, datetime, timedelta

import pytest

from kbootstrap.backups.archives.deletions import parse_write, trace_deletion

KEYS = {
    "ns": "namespaces/shop",
    "helm": "secrets/shop/sh.helm.release.v1.web.v1",
    "web": "deployments/shop/web",
    "db": "statefulsets/shop/db",
    "svc": "services/specs/shop/web",
    "cr": "shop.test/databases/shop/db",
    "pvc": "persistentvolumeclaims/shop/data",
    "pod": "pods/shop/web-1",
    "other": "deployments/billing/shop",
}
VERBS = {
    "+": {"value": "", "version": 1},
    "~": {"value": "", "version": 2},
    "!": {"value": b64encode(b'{"deletionTimestamp":"now"}').decode(), "version": 2},
    "-": {},
}


@pytest.mark.parametrize(
    "history",
    [
        "+ns +web >!ns -web !ns -ns",
        "+ns +helm +web ~helm >~helm -svc -web -pod -helm !ns -pvc -ns",
        "+ns +helm +web ~helm >~helm -svc -web -helm day !ns -ns",
        "+ns +helm +web ~helm >~helm -svc -web ~helm day !ns -helm -ns",  # --keep-history
        "+ns +helm +svc ~helm >~helm -svc -helm !ns -ns",
        "+ns +helm +web +db ~helm >~helm -web -helm !ns -db -ns",
        "+ns +helm +web ~helm >-svc -web !ns -helm -ns",
        "+ns +web -pvc +svc >-svc +pod -web !ns -ns",
        "+ns +cr +db >!cr -cr -db day -pvc !ns -ns",
        "+ns +web +db -web day >!ns -db day -ns",
        "+ns +web -web +db >!ns -db -ns",
        "+ns +web -svc -other >!ns -web -ns",
        "+ns +web !ns -web -ns +ns +db >!ns -db",
        "+ns +svc !ns -svc -ns",
    ],
)
def test_the_removal_of_the_application_begins_at_the_mark(history: str) -> None:
    at, writes, expected = datetime.now(UTC), [], None
    for revision, word in enumerate(history.split()):
        at += timedelta(days=word == "day", seconds=1)
        expected = revision if word[0] == ">" else expected
        if (change := word.lstrip(">")) != "day":
            key = b64encode(f"/registry/{KEYS[change[1:]]}".encode())
            writes.append(parse_write(at, {"key": key, "mod_revision": revision, **VERBS[change[0]]}, "shop"))
    deletion = trace_deletion(filter(None, reversed(writes)))
    assert deletion
    assert (deletion.application.revision if deletion.application else None) == expected
