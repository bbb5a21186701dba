"""curl requests bypass HTTP proxies, regardless of the host's environment and ~/.curlrc."""

import os
import re
import socket
import subprocess
from pathlib import Path

import kbootstrap
from kbootstrap.facts.curl import CURL
from tests.unit.probes.server import Reaction, answer, serving

ROOT = Path(kbootstrap.__file__).parent
SOURCES = [*ROOT.rglob("*.py"), *(ROOT.parent / "templates").rglob("*.sh.j2")]


def test_curl_bypasses_the_proxy(tmp_path: Path) -> None:
    with serving(tmp_path, lambda _: Reaction(answer(body=b"here")), plain=True) as server, socket.socket() as nobody:
        nobody.bind(("127.0.0.1", 0))  # and does not listen: a proxy that refuses
        proxy = f"http://127.0.0.1:{nobody.getsockname()[1]}"
        names = ("http_proxy", "https_proxy", "all_proxy", "ALL_PROXY", "HTTPS_PROXY")
        environment = os.environ | dict.fromkeys(names, proxy) | {"HOME": str(tmp_path), "no_proxy": "example.com"}
        (tmp_path / ".curlrc").write_text(f'proxy = "{proxy}"\nhead\n')
        url = f"http://127.0.0.1:{server.target.port}/"
        said = [
            subprocess.run(["sh", "-c", f"{curl} {url}"], env=environment, check=False, capture_output=True).stdout
            for curl in (CURL, "curl --silent")
        ]
    assert said == [b"here", b""]


def test_every_curl_call_disables_the_proxy() -> None:
    """`curl` with an option is one that is run; comments and hints name it, too."""
    told = re.compile(r"curl --disable .*--noproxy '\*'|curl --disable --parallel --parallel-immediate \{probes\}")
    asks = [
        (file, line) for file in SOURCES for line in file.read_text().splitlines() if re.search(r"curl -\w*-?", line)
    ]
    untold = [f"{file}: {line.strip()}" for file, line in asks if not told.search(line) and "Healthy when" not in line]
    assert asks
    assert untold == []
