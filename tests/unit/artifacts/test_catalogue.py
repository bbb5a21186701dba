from pathlib import Path

import pytest
import yaml

from kbootstrap.artifacts.artifact import ArtifactKind, ArtifactRef
from kbootstrap.artifacts.catalogue import UnknownRelease, load_catalogue, load_digests
from kbootstrap.errors import ArtifactError, InvalidInput
from kbootstrap.model.sections.addons import known_addons
from kbootstrap.model.sections.settings import Companion
from kbootstrap.model.versions import Version
from tests.support.e2e.releases import RELEASES, released_file
from tests.support.e2e.versions import BUILDABLE

DOCS = Path(__file__).parents[3] / "docs"
RELEASE = load_catalogue().release(Version.parse("1.36.4"))


def downloads_section(heading: str) -> str:
    """The text of the page on downloads, from a heading to the next one."""
    return (DOCS / "how-to/downloads.md").read_text().split(f"# {heading}\n")[1].split("\n#")[0]


@pytest.mark.parametrize("version", ["1.35.0", "1.35.8", "1.36.4", "1.37.1", "1.36.99"])
def test_any_patch_of_a_known_minor_has_its_companions(version: str) -> None:
    release = load_catalogue().release(Version.parse(version))
    assert release.kubernetes == version
    assert release.etcd.startswith("3.6.")


def test_an_unknown_minor_is_refused_with_the_known_ones() -> None:
    with pytest.raises(UnknownRelease) as caught:
        load_catalogue().release(Version.parse("1.21.0"))
    assert caught.value.known == tuple(load_catalogue().releases)
    assert "1.36" in (caught.value.hint or "")
    assert caught.value.exit_code == ArtifactError.exit_code


def test_no_minor_that_a_release_supported_is_removed_or_gets_another_minor_of_etcd() -> None:
    releases = load_catalogue().releases
    for commit in RELEASES:
        for series, former in yaml.safe_load(released_file(commit, "kbootstrap/artifacts/catalogue.yml"))[
            "releases"
        ].items():
            assert series in releases, f"{commit} supported {series}: keep it, since its `end_of_life` marks it"
            assert (
                Version.parse(releases[series].companions["etcd"]).series
                == Version.parse(former.get("companions", former)["etcd"]).series
            )


@pytest.mark.parametrize("series", load_catalogue().releases)
def test_every_minor_has_an_end_of_life_and_is_named_in_the_docs(series: str) -> None:
    assert series in load_catalogue().end_of_life["kubernetes"]
    for page in ("README.md", "README.zh-CN.md"):
        (line,) = (line for line in (DOCS.parent / page).read_text().splitlines() if "**Kubernetes**" in line)
        assert series in line, page


def test_every_version_is_three_numbers_without_a_v() -> None:
    for release in load_catalogue().releases.values():
        for version in (release.newest, *release.companions.values()):
            assert str(Version.parse(version)) == version


def test_every_project_has_a_version_for_every_minor() -> None:
    catalogue = load_catalogue()
    for release in catalogue.releases.values():
        assert {"kubernetes", *release.companions} == set(catalogue.projects)


def test_refs_carry_kind_and_the_projects_version() -> None:
    assert RELEASE.ref("kubelet") == ArtifactRef("kubelet", "1.36.4", ArtifactKind.BINARY)
    assert RELEASE.ref("etcdutl").version == RELEASE.etcd
    assert RELEASE.ref("host-local").version == RELEASE.versions["cni-plugins"]
    assert RELEASE.ref("pause").kind is ArtifactKind.IMAGE


def test_refs_default_to_all_required_artifacts() -> None:
    names = {ref.name for ref in RELEASE.refs()}
    assert {"kube-apiserver", "containerd-shim-runc-v2", "flanneld", "coredns"} <= names
    assert "metrics-server" not in names
    assert RELEASE.ref("metrics-server").version == RELEASE.versions["metrics-server"]


def test_images_have_the_references_that_upstream_uses() -> None:
    assert [ref.name for ref in RELEASE.images()] == ["pause", "coredns", "agnhost"]
    assert RELEASE.image_reference("pause") == f"registry.k8s.io/pause:{RELEASE.versions['pause']}"
    assert RELEASE.image_reference("coredns") == f"registry.k8s.io/coredns/coredns:v{RELEASE.versions['coredns']}"
    with pytest.raises(ArtifactError, match="not an image"):
        RELEASE.image_reference("kubelet")


def test_an_unknown_name_is_refused_with_the_known_ones() -> None:
    with pytest.raises(ArtifactError, match="kublet") as caught:
        RELEASE.ref("kublet")
    assert "kubelet" in (caught.value.hint or "")


def test_every_project_can_be_built_and_every_binary_downloaded() -> None:
    for name, project in load_catalogue().projects.items():
        assert project.go or project.c or project.debian, name
        assert project.image or project.download, name


def test_pinned_digests_are_of_files_that_the_catalogue_downloads() -> None:
    patterns = [project.download.file for project in load_catalogue().projects.values() if project.download]
    for address, digest in load_digests().items():
        assert len(bytes.fromhex(digest)) == 32
        assert address.split("/")[:3] in [pattern.split("/")[:3] for pattern in patterns]


def test_a_users_digests_add_to_and_override_the_pinned_ones(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pinned = load_digests()
    first = next(iter(pinned))
    (tmp_path / "digests.yml").write_text(f"{first}: {'0' * 64}\nexample.org/file: {'A' * 64}\n")
    monkeypatch.setenv("KBOOTSTRAP_DIGESTS", str(tmp_path / "digests.yml"))
    assert load_digests() == {**pinned, first: "0" * 64, "example.org/file": "a" * 64}


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (None, "No such file"),
        (b"a: [", "not valid YAML"),
        (b"\x80", "not valid YAML"),
        (b"0" * 64 + b"  kubelet", "not a mapping"),
        (b"example.org/file:", "not 64 hexadecimal digits"),
        (b"https://example.org/file: " + b"0" * 64, "without its scheme"),
    ],
)
def test_an_unusable_file_of_digests_is_refused(
    content: bytes | None, expected: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "digests.yml"
    if content is not None:
        file.write_bytes(content)
    monkeypatch.setenv("KBOOTSTRAP_DIGESTS", str(file))
    with pytest.raises(InvalidInput, match=r"digests.yml \(KBOOTSTRAP_DIGESTS\)") as caught:
        load_digests()
    assert expected in f"{caught.value} {caught.value.problems}"


def test_versions_can_be_overridden() -> None:
    others: dict[Companion, Version] = {"etcd": Version(3, 6, 15), "cni-plugins": Version(1, 8, 0)}
    release = load_catalogue().release(Version(1, 36, 4), others)
    assert [release.ref(name).version for name in ("etcd", "bridge", "runc")] == [
        "3.6.15",
        "1.8.0",
        RELEASE.ref("runc").version,
    ]


def test_the_firewall_list_has_every_server_that_is_used() -> None:
    projects = load_catalogue().projects.values()
    places = [project.image.repository for project in projects if project.image]
    places += [project.download.file for project in projects if project.download]
    places += [addon.chart.repository or addon.chart.chart for addon in known_addons().values() if addon.chart]
    rows = downloads_section("Firewall allowlist").splitlines()
    listed = " ".join(row.split("|")[1] for row in rows if row.startswith("|"))
    assert {host for place in places if (host := place.split("://")[-1].split("/")[0]) not in listed} == set()


@pytest.mark.parametrize(("name", "substitute"), BUILDABLE.items())
def test_the_docs_name_each_default_that_the_tests_replace(name: str, substitute: str) -> None:
    assert f"| {substitute} | {RELEASE.versions[name]}, the default" in (DOCS / "reference/tested.md").read_text()
