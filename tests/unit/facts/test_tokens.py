import base64
import json
from pathlib import PurePosixPath

from kbootstrap.facts.installed.tokens import PodTokens, pods_signed_by
from tests.support.local_host import read_here, shell


def test_pods_are_found_by_the_key_that_signed_their_token(tmp_path):
    for uid, key in (("0a-1", "old"), ("0b-2", "new")):
        volume = tmp_path / uid / "volumes/kubernetes.io~projected/kube-api-access-x"
        (volume / "..2026").mkdir(parents=True)
        header = base64.urlsafe_b64encode(json.dumps({"alg": "ES256", "kid": key}).encode()).decode().rstrip("=")
        (volume / "..2026/token").write_text(f"{header}.claims.signature")
        (volume / "..2026/other").write_text("eyJnot-json")
        (volume / "token").symlink_to("..2026/token")
    fact = PodTokens(PurePosixPath(tmp_path))
    assert pods_signed_by(read_here(fact)[fact], ["old"]) == ["0a-1"]
    assert "signature" not in shell(fact.command).text


def test_a_node_without_pods(tmp_path):
    for fact in (PodTokens(PurePosixPath(tmp_path)), PodTokens(PurePosixPath(tmp_path / "absent"))):
        assert read_here(fact)[fact] == {}
