import json
import subprocess
import tarfile
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import ArtifactKind, ArtifactRef
from kbootstrap.artifacts.bundles.contents import BundleItem, BundleManifest
from kbootstrap.artifacts.bundles.reading import Bundle, open_bundle
from kbootstrap.artifacts.bundles.sbom import render_sbom
from kbootstrap.artifacts.bundles.signature import read_public_keys, verify_signature
from kbootstrap.artifacts.bundles.writing import write_bundle
from kbootstrap.artifacts.deb.repositories import loaded_repositories
from kbootstrap.artifacts.store.cache import Cache, sha256_of
from kbootstrap.errors import ArtifactError, InvalidInput
from kbootstrap.events import ignore

KUBELET = ArtifactRef("kubelet", "1.36.4")
PAUSE = ArtifactRef("pause", "3.10.2", ArtifactKind.IMAGE)


def made(directory: Path, *, key: Path | None = None, without: str = "", **files: bytes) -> Path:
    """A bundle with a binary, an image and a package index."""
    files = {"kubelet": b"a program" * 1000, "pause": b"an image", "Packages": b"Package: nginx\n", **files}
    about = {
        "kubelet": ("binaries/kubelet-1.36.4.gz", KUBELET.kind, KUBELET.version, ("build kubelet 1.36.4 ab",)),
        "pause": ("images/pause-3.10.2.tar.gz", PAUSE.kind, PAUSE.version, ("build pause 3.10.2 cd", "another")),
        "Packages": ("packages/bookworm/Packages", "document", "", ()),
    }
    items, places = [], {}
    directory.mkdir(exist_ok=True)
    for name, (path, kind, version, cached) in about.items():
        file = directory / name
        file.write_bytes(files[name])
        size, reference = len(files[name]), "registry.k8s.io/pause:3.10.2" if name == "pause" else None
        items.append(
            BundleItem(path=path, kind=kind, name=name, version=version, sha256=sha256_of(file), size=size,
                 keys=cached, reference=reference)
        )  # fmt: skip
        if name != without:
            places[path] = file
    contents = BundleManifest(
        made_by="kbootstrap 0.1.0", cluster="shop", kubernetes=("1.36.4",), arch="amd64", releases=("bookworm",),
        items=tuple(items),
    )  # fmt: skip
    (directory / "work").mkdir(exist_ok=True)
    write_bundle(directory / "shop.bundle", contents, places, directory / "work", ignore, key)
    return directory / "shop.bundle"


@pytest.fixture
def key(tmp_path: Path) -> Path:
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "key"], check=True)
    return tmp_path / "key"


def test_loading_a_bundle_fills_the_cache(tmp_path: Path, cache: Cache) -> None:
    bundle = open_bundle(made(tmp_path / "a"))
    bundle.load(cache, ignore)
    found = cache.find({KUBELET: ["build kubelet 1.36.4 ab"], PAUSE: ["build pause 3.10.2 cd"]})
    assert found[KUBELET].path.read_bytes() == b"a program" * 1000
    assert found[PAUSE].reference == "registry.k8s.io/pause:3.10.2"
    assert cache.find({PAUSE: ["another"]}) == {PAUSE: found[PAUSE]}
    (repository,) = loaded_repositories(cache.root, "bookworm", "amd64")
    assert (repository / "Packages").read_bytes() == b"Package: nginx\n"
    assert loaded_repositories(cache.root, "trixie", "amd64") == ()
    assert loaded_repositories(cache.root, "bookworm", "arm64") == ()


def test_a_bundle_that_is_loaded_is_not_read_again(tmp_path: Path, cache: Cache) -> None:
    bundle = open_bundle(made(tmp_path / "a"))
    bundle.load(cache, ignore)
    bundle.path.unlink()
    bundle.load(cache, ignore)


def test_bundles_are_reproducible(tmp_path: Path) -> None:
    assert made(tmp_path / "a").read_bytes() == made(tmp_path / "b").read_bytes()


@pytest.mark.parametrize("size", [100, 2000, 3100])
def test_a_truncated_bundle_is_rejected_immediately(tmp_path: Path, size: int) -> None:
    path = made(tmp_path / "a")
    path.write_bytes(path.read_bytes()[:size])
    with pytest.raises(ArtifactError, match=r"truncated|damaged") as caught:
        open_bundle(path).check(ignore)
    assert "copy it again" in (caught.value.hint or "")


def test_a_changed_file_matches_no_proxy(tmp_path: Path, cache: Cache) -> None:
    path, other = made(tmp_path / "a"), made(tmp_path / "b", Packages=b"Package: ngnix\n")
    content = path.read_bytes()
    path.write_bytes(content.replace(b"Package: nginx\n", b"Package: ngnix\n"))
    with pytest.raises(ArtifactError, match="is damaged: packages/bookworm/Packages does not match its digest"):
        open_bundle(path).load(cache, ignore)
    open_bundle(other).check(ignore)


def test_any_changed_byte_of_a_compressed_file_is_reported_as_damage(tmp_path: Path, cache: Cache) -> None:
    path, name = made(tmp_path / "a"), "binaries/kubelet-1.36.4.gz"
    content = path.read_bytes()
    with tarfile.open(path) as archive:
        member = archive.getmember(name)
    start, end = member.offset_data, member.offset_data + member.size
    # The magic number, the compressed data, the CRC and the length.
    for position in (start, (start + end) // 2, end - 8, end - 1):
        path.write_bytes(content[:position] + bytes([content[position] ^ 0xFF]) + content[position + 1 :])
        for read in (lambda bundle: bundle.load(cache, ignore), lambda bundle: bundle.check(ignore)):
            with pytest.raises(ArtifactError, match=f"^the bundle {path} is damaged: {name} ") as caught:
                read(open_bundle(path))
            assert "copy it again" in (caught.value.hint or "")
    assert cache.find({KUBELET: ["build kubelet 1.36.4 ab"]}) == {}


def test_a_changed_tar_header_is_reported_as_damage(tmp_path: Path, cache: Cache) -> None:
    path = made(tmp_path / "a")
    path.write_bytes(path.read_bytes().replace(b"pause-3.10.2.tar.gz\0", b"pause-3.10.3.tar.gz\0"))
    with pytest.raises(ArtifactError, match=r"is damaged: it lacks images/pause-3\.10\.2"):
        open_bundle(path).load(cache, ignore)


@pytest.mark.parametrize("content", [b"", b"hello" * 1000, b"\x1f\x8b" + bytes(600)])
def test_a_file_that_is_not_a_bundle(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "file"
    path.write_bytes(content)
    with pytest.raises(InvalidInput, match="not a bundle"):
        open_bundle(path)


def test_a_newer_format_names_the_version_to_install(tmp_path: Path) -> None:
    path = made(tmp_path / "a")
    path.write_bytes(path.read_bytes().replace(b'"format": 1', b'"format": 9'))
    with pytest.raises(InvalidInput, match="format 9") as caught:
        open_bundle(path)
    assert "kbootstrap 0.1.0" in (caught.value.hint or "")


def test_an_incremental_bundle_needs_the_earlier_one(tmp_path: Path, cache: Cache) -> None:
    later = open_bundle(made(tmp_path / "later", without="kubelet"))
    with pytest.raises(ArtifactError, match=r"lacks files from the earlier one: kubelet 1\.36\.4"):
        later.load(cache, ignore)
    open_bundle(made(tmp_path / "earlier")).load(cache, ignore)
    later.load(cache, ignore)


def test_signatures(tmp_path: Path, key: Path) -> None:
    bundle = open_bundle(made(tmp_path / "a", key=key))
    assert bundle.signature is not None
    (own,) = read_public_keys(key.with_suffix(".pub"))
    other_key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl"
    assert verify_signature(bundle.manifest_bytes, bundle.signature, [other_key, own]).startswith("SHA256:")
    assert verify_signature(bundle.manifest_bytes, bundle.signature).startswith("SHA256:")
    with pytest.raises(ArtifactError, match="not one of the signers"):
        verify_signature(bundle.manifest_bytes, bundle.signature, [other_key])
    with pytest.raises(ArtifactError, match="the bundle was modified"):
        verify_signature(bundle.manifest_bytes + b" ", bundle.signature, [own])


def test_a_signature_for_another_namespace_is_rejected(tmp_path: Path, key: Path) -> None:
    bundle = open_bundle(made(tmp_path / "a"))
    done = subprocess.run(
        ["ssh-keygen", "-Y", "sign", "-q", "-f", key, "-n", "file"],
        input=bundle.manifest_bytes,
        capture_output=True,
        check=True,
    )
    with pytest.raises(ArtifactError):
        verify_signature(bundle.manifest_bytes, done.stdout)


@pytest.mark.parametrize("text", ["", "# nobody\n", "-----BEGIN OPENSSH PRIVATE KEY-----\nabc\n"])
def test_a_file_without_public_keys(tmp_path: Path, text: str) -> None:
    (tmp_path / "keys").write_text(text)
    with pytest.raises(InvalidInput, match="no public key"):
        read_public_keys(tmp_path / "keys")


def test_the_sbom_has_a_package_url_for_everything(tmp_path: Path) -> None:
    bundle: Bundle = open_bundle(made(tmp_path / "a"))
    items = [
        *bundle.contents.items,
        BundleItem(
            path="packages/bookworm/nginx_1.22.1-9.deb",
            kind=ArtifactKind.PACKAGE,
            name="nginx",
            version="1.22.1-9",
            sha256="0" * 64,
            size=1,
            packed=1,
            keys=("deb nginx",),
            licence="BSD-2-clause",
        ),
        BundleItem(
            path="wheels/Jinja2-3.1.6-py3-none-any.whl",
            kind="wheel",
            name="Jinja2",
            version="3.1.6",
            sha256="0" * 64,
            size=1,
            packed=1,
        ),
    ]
    contents = bundle.contents.model_copy(update={"items": tuple(items)})
    made_of = json.loads(render_sbom(contents, {"kubelet": "k8s.io/kubernetes"}, "debian"))
    assert [one["purl"] for one in made_of["components"]] == [
        "pkg:golang/k8s.io/kubernetes@v1.36.4",
        "pkg:oci/pause?repository_url=registry.k8s.io/pause&tag=3.10.2",
        "pkg:deb/debian/nginx@1.22.1-9?distro=bookworm",
        "pkg:pypi/jinja2@3.1.6",
    ]
    assert made_of["components"][2]["licenses"] == [{"license": {"name": "BSD-2-clause"}}]
