"""The edge proxy: a real nginx accepts the configuration, whatever hostnames it has."""

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.components.endpoint.edge import CONFIG, LOGS, RUNTIME, edge
from kbootstrap.components.service import NGINX
from kbootstrap.model.sections.applications import Application
from kbootstrap.steps.file import File
from tests.support.contracts.proxies import STREAM
from tests.support.golden.contexts import TOPOLOGIES, ctx

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not Path(STREAM).exists(), reason="needs nginx's stream module")]

LONGEST = ".".join("x" * 61 for _ in range(4))[:249] + ".com"


@pytest.mark.parametrize("protocol", ["http", "tls"])
def test_a_name_may_be_as_long_as_dns_allows(tmp_path: Path, protocol: str) -> None:
    of = TOPOLOGIES["lvs-tunnel"]
    one = Application(protocol=protocol, server_names=(LONGEST, "*.example.com"), node_port=30090)
    of = replace(of, settings=of.settings.model_copy(update={"applications": {"long": one}}))
    [text] = (step.content.decode() for step in edge(ctx(of, "lb1")) if isinstance(step, File) and step.path == CONFIG)
    for address, here in zip(map(str, of.vips), ("127.18.0.100", "127.18.0.101"), strict=True):
        text = text.replace(f"{address}:", f"{here}:10")
    for directory in (RUNTIME, LOGS):
        text = text.replace(str(directory), str(tmp_path))
    (tmp_path / "nginx.conf").write_text(text)
    done = subprocess.run(
        [str(NGINX), "-t", "-c", f"{tmp_path}/nginx.conf"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
