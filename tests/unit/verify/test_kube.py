from pathlib import Path

import pytest

from kbootstrap.errors import CommandFailed
from kbootstrap.verify.support.api import SERVER_NAME, ApiAccess
from kbootstrap.verify.support.kube import opened
from tests.unit.probes.server import Reaction, answer, serving


@pytest.mark.parametrize("proxy", ["HTTPS_PROXY", "https_proxy"])
def test_no_proxy_of_the_environment_is_between_here_and_the_tunnel(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, proxy: str
) -> None:
    monkeypatch.setenv(proxy, "http://127.0.0.1:1")
    with serving(
        tmp_path,
        lambda _: Reaction(answer("403 Forbidden", b'{"kind": "Status"}'), "close"),
        server_names=(SERVER_NAME,),
    ) as server:
        client = server.credentials
        access = ApiAccess(
            server.target.port, client.authority.encode(), client.certificate.encode(), client.key.encode()
        )
        with opened(access) as api:
            with pytest.raises(CommandFailed, match="403"):
                api.get("/api/v1/namespaces")
            with pytest.raises(CommandFailed, match="the API refused the request: Handshake status 403"):
                api.run("default", "pod", ["true"])
