"""curl requests bypass HTTP proxies, regardless of the host's environment and ~/.curlrc."""

import os
import re
import socket
import subprocess
from pathlib import Path

import kbootstrap
from kbootstrap.kube.requests import CURL
from tests.support.probes.server import Reaction, answer, serving

ROOT = Path(kbootstrap.__file__).parent
SOURCES = [*ROOT.rglob("*.py"), *(ROOT / "components").rglob("*.sh")]


def test_curl_bypasses_the_proxy(tmp_path: Path) -> None:
    with (
        serving(tmp_path, lambda _: Reaction(answer(body=b"here")), plain=True) as server,
        socket.socket() as proxy_socket,
    ):
        proxy_socket.bind(("127.0.0.1", 0))  # not listening, so the proxy refuses connections
        proxy = f"http://127.0.0.1:{proxy_socket.getsockname()[1]}"
        names = ("http_proxy", "https_proxy", "all_proxy", "ALL_PROXY", "HTTPS_PROXY")
        environment = os.environ | dict.fromkeys(names, proxy) | {"HOME": str(tmp_path), "no_proxy": "example.com"}
        (tmp_path / ".curlrc").write_text(f'proxy = "{proxy}"\nhead\n')
        url = f"http://127.0.0.1:{server.target.port}/"
        outputs = [
            subprocess.run(["sh", "-c", f"{curl} {url}"], env=environment, check=False, capture_output=True).stdout
            for curl in (CURL, "curl --silent")
        ]
    assert outputs == [b"here", b""]


def test_every_curl_call_disables_the_proxy() -> None:
    """`curl` followed by an option is a call; comments and hints also mention curl."""
    safe = re.compile(r"curl --disable .*--noproxy '\*'|curl --disable --parallel --parallel-immediate \{probes\}")
    calls = [
        (file, line) for file in SOURCES for line in file.read_text().splitlines() if re.search(r"curl -\w*-?", line)
    ]
    unsafe = [f"{file}: {line.strip()}" for file, line in calls if not safe.search(line) and "Healthy when" not in line]
    # OIDC issuers and registries are outside the cluster, and must be requested through the inventory's proxy.
    outside = ("facts/installed/issuers.py", "facts/network/registries.py")
    assert sorted(call.partition(":")[0] for call in unsafe) == [str(ROOT / name) for name in outside]
