"""Image pulls on a running cluster: registries with a private CA and credentials, mirrors, and an HTTP proxy."""

from collections.abc import Iterator
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from tests.support.artifacts.gateway import gateway
from tests.support.e2e.observe import pods, running_units
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.versions import lab_release
from tests.support.image_registry import ImageRegistry

OUTSIDE = "images.example"
"""A registry name that no host can resolve."""
LOGIN = "puller:s3cret"


@pytest.fixture(scope="module")
def images() -> dict[str, Path]:
    """A small image from the catalog."""
    release = lab_release()
    found = get_artifacts(release.images("pause"), SourceSettings(), default_cache())
    return {ref.name: artifact.path for ref, artifact in found.items()}


@pytest.fixture
def registry(shared: Testbed, images: dict[str, Path]) -> Iterator[ImageRegistry]:
    """A registry on this machine with Harbor's paths, a private CA and credentials."""
    here = str(shared.spec.control_machine)
    ca = create_pki("registry", datetime.now(UTC), 365).kubernetes
    spec = CertificateSpec("registry", names=(OUTSIDE,), addresses=(IPv4Address(here),), server=True)
    certificate, key = issue_certificate(ca, spec, datetime.now(UTC), 90)
    files = {"registry-ca.pem": ca.certificate, "registry.crt": certificate, "registry.key": key}
    for name, content in {**files, "registry-password": LOGIN.partition(":")[2].encode()}.items():
        (shared.directory / name).touch(mode=0o600)
        (shared.directory / name).write_bytes(content)
    at = {"certificate": shared.directory / "registry.crt", "key": shared.directory / "registry.key"}
    with ImageRegistry(here, images, root="/v2/hub", login=LOGIN, scheme="Bearer", **at).serving() as served:
        yield served
    shared.write({})
    shared.run("up").expect()


def trusted(registry: ImageRegistry) -> dict[str, Any]:
    """The inventory settings for the registry's CA and credentials."""
    return {"ca_file": "registry-ca.pem", "username": "puller", "password_file": "registry-password"}


def test_images_come_through_the_proxy_and_nothing_else_does(shared: Testbed, registry: ImageRegistry) -> None:
    containers = pods(shared)
    with gateway(f"https://{registry.host}", at=str(shared.spec.control_machine)) as proxy:
        proxy.login = "kube:p@ss/word"
        (shared.directory / "proxy-password").touch(mode=0o600)
        (shared.directory / "proxy-password").write_text("p@ss/word\n")
        settings = {"http": proxy.address, "username": "kube", "password": {"file": "proxy-password"}}
        through = {f"{OUTSIDE}:443": trusted(registry)}
        shared.write({"proxy": settings, "containerd": {"registries": through}})
        planned = shared.run("plan", "--diff")
        shared.run("up").expect()
        assert "ss/word" not in planned.text
        assert "ss%2Fword" not in planned.text
        shared.on_all(f"crictl pull {OUTSIDE}:443/hub/library/pause:2", shared.nodes)
        assert set(proxy.requests) == {OUTSIDE}
        assert shared.ready_nodes() == sorted(shared.nodes)
    assert pods(shared) == containers  # containerd has restarted, its containers have not


def test_images_are_pulled_from_an_authenticated_mirror(shared: Testbed, registry: ImageRegistry) -> None:
    mirrors = {OUTSIDE: {"mirrors": [f"https://{registry.host}/v2/hub"]}, registry.host: trusted(registry)}
    units = running_units(shared)
    shared.write({"containerd": {"registries": mirrors}})
    shared.run("up").expect()
    shared.on_all(f"crictl pull {OUTSIDE}/library/pause:1", shared.nodes)
    assert running_units(shared) == units
