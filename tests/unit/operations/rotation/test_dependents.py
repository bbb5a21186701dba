"""What depends on the old keys of a rotation."""

import base64
import json
from datetime import timedelta
from types import SimpleNamespace

from kbootstrap.operations.rotation.dependents import old_token_secrets, stranded_pods
from kbootstrap.pki.digests import key_ids
from tests.support.rotations import BEFORE, DONE, NOW, TRUST, stages


def listing(*rows):
    return SimpleNamespace(list=lambda *_: rows)


def token(pki):
    header = base64.urlsafe_b64encode(json.dumps({"kid": key_ids(pki.service_account.public)[0]}).encode())
    return base64.b64encode(header.rstrip(b"=") + b".claims.signature").decode()


def test_token_secrets_from_any_earlier_key_are_renewed():
    _, _, switch, *_, newest = stages(DONE, "service-account")
    hosts = listing(("a/restored", token(BEFORE)), ("a/old", token(DONE)), ("a/new", token(newest)), ("a/empty", ""))
    assert old_token_secrets(hosts, switch.rotation) == ["a/restored", "a/old", "a/empty"]


def test_pods_from_before_the_previous_rotation_must_restart():
    earlier, later = (f"{NOW + timedelta(minutes=minutes):%FT%TZ}" for minutes in (-1, 1))
    hosts = listing(
        ("a/old", earlier, "kube-root-ca.crt", ""),
        ("a/old-sidecar", f"{later} {earlier}", "settings kube-root-ca.crt", ""),
        ("a/restarted", later, "kube-root-ca.crt", ""),
        ("a/no-token", earlier, "", ""),
        ("a/terminating", earlier, "kube-root-ca.crt", later),
    )
    assert stranded_pods(hosts, TRUST.rotation) == []
    assert stranded_pods(hosts, stages(DONE, "ca", NOW + timedelta(hours=1))[1].rotation) == ["a/old", "a/old-sidecar"]
