"""What depends on the old keys of a rotation."""

import base64
import json
from datetime import timedelta
from types import SimpleNamespace

from kbootstrap.operations.rotation.dependents import old_token_secrets, stranded_pods
from kbootstrap.pki.digests import key_ids
from tests.support.rotations import BEFORE, DONE, NOW, TRUST, stages


def listing(*items):
    return SimpleNamespace(list=lambda *_: items)


def secret(name, **data):
    return {"metadata": {"namespace": "a", "name": name}, "data": data or None}


def pod(name, starts, config_maps, **metadata):
    return {
        "metadata": {"namespace": "a", "name": name, **metadata},
        "spec": {"volumes": [{"projected": {"sources": [{"configMap": {"name": one}}]}} for one in config_maps]},
        "status": {"containerStatuses": [{"state": {"running": {"startedAt": start}}} for start in starts]},
    }


def token(pki):
    header = base64.urlsafe_b64encode(json.dumps({"kid": key_ids(pki.service_account.public)[0]}).encode())
    return base64.b64encode(header.rstrip(b"=") + b".claims.signature").decode()


def test_token_secrets_from_any_earlier_key_are_renewed():
    _, _, switch, *_, newest = stages(DONE, "service-account")
    tokens = {"restored": token(BEFORE), "old": token(DONE), "new": token(newest)}
    hosts = listing(*(secret(name, token=value) for name, value in tokens.items()), secret("empty"))
    assert old_token_secrets(hosts, switch.rotation) == ["a/restored", "a/old", "a/empty"]


def test_pods_from_before_the_previous_rotation_must_restart():
    earlier, later = (f"{NOW + timedelta(minutes=minutes):%FT%TZ}" for minutes in (-1, 1))
    hosts = listing(
        pod("old", [earlier], ["kube-root-ca.crt"]),
        pod("old-sidecar", [later, earlier], ["settings", "kube-root-ca.crt"]),
        pod("restarted", [later], ["kube-root-ca.crt"]),
        pod("no-token", [earlier], []),
        pod("terminating", [earlier], ["kube-root-ca.crt"], deletionTimestamp=later),
    )
    assert stranded_pods(hosts, TRUST.rotation) == []
    assert stranded_pods(hosts, stages(DONE, "ca", NOW + timedelta(hours=1))[1].rotation) == ["a/old", "a/old-sidecar"]
