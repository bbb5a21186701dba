import hashlib
import json
import os
import signal
import subprocess
import sys
import tarfile
import time
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import ArtifactKind, ArtifactRef, Origin
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.go.build import BuildSource
from kbootstrap.artifacts.go.module import GoCommand, GoModule, Replacement, copy_patched, wrapper_go_mod
from kbootstrap.artifacts.go.toolchain import find_go
from kbootstrap.artifacts.http.failures import RequestError, Unavailable
from kbootstrap.artifacts.http.registry import RegistryClient
from kbootstrap.artifacts.images.assemble import write_image
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.process import run_tool
from kbootstrap.artifacts.recipes import Image
from kbootstrap.artifacts.source import ArtifactJob, SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Event, Progress
from kbootstrap.pki.issue import create_ca
from tests.support.artifacts.fake_go import FakeGo

pytestmark = pytest.mark.slow

BUILD = SourceSettings(origin=Origin.BUILD, lock_deadline=60.0, retry_pause=0)
KUBELET = ArtifactRef("kubelet", "1.36.4")
KUBECTL = ArtifactRef("kubectl", "1.36.4")
COREDNS = ArtifactRef("coredns", "1.14.7", ArtifactKind.IMAGE)


@pytest.fixture
def go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeGo:
    fake = FakeGo(tmp_path / "go")
    monkeypatch.setenv("PATH", f"{fake.home / 'bin'}:/usr/bin:/bin")
    return fake


def test_commands_of_a_project_are_built_together_and_once(go: FakeGo, cache: Cache) -> None:
    events: list[Event] = []
    found = get_artifacts([KUBELET, KUBECTL], BUILD, cache, events.append)
    (build,) = go.calls("build")
    assert build.endswith("k8s.io/kubernetes/cmd/kubelet k8s.io/kubernetes/cmd/kubectl")
    assert Progress("kubernetes 1.36.4", 10, 10, "steps") in events
    assert get_artifacts([KUBECTL, KUBELET], BUILD, cache) == found
    assert len(go.calls("build")) == 1


@pytest.mark.parametrize(("output", "attempts"), [("net/http: TLS handshake timeout", 4), ("m.zip: 403 Forbidden", 1)])
def test_a_timeout_is_retried_and_a_refusal_is_not(go, cache, monkeypatch, output, attempts):
    monkeypatch.setattr(GoCommand.run.retry, "sleep", lambda _: None)
    go.configure(fails=output)
    with pytest.raises(ArtifactError):
        get_artifacts([KUBELET], BUILD, cache)
    assert len(go.calls("build")) == attempts


def test_build_flags_and_environment(go: FakeGo, cache: Cache, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GOFLAGS", "-mod=vendor")
    monkeypatch.setenv("GOROOT", "/another/go")
    monkeypatch.setenv("GOMEMLIMIT", "1GiB")
    monkeypatch.delenv("GOGC", raising=False)
    build = json.loads(get_artifacts([KUBELET], BUILD, cache)[KUBELET].path.read_text())
    assert "-X k8s.io/component-base/version.gitVersion=v1.36.4" in next(
        word for word in build["argv"] if word.startswith("-ldflags=-s -w ")
    )
    assert {"-trimpath", "-gcflags=all=-dwarf=false"} <= {*build["argv"]}
    environment = build["environment"]
    assert (environment["GOGC"], environment["GOMEMLIMIT"]) == ("400", "1GiB")
    assert {key: environment.get(key) for key in ("GOFLAGS", "GOTOOLCHAIN", "CGO_ENABLED", "GOROOT", "GOARCH")} == {
        "GOFLAGS": "-mod=mod",
        "GOTOOLCHAIN": "local",
        "CGO_ENABLED": "0",
        "GOROOT": None,
        "GOARCH": "amd64",
    }
    assert "require k8s.io/kubernetes v1.36.4" in build["go.mod"]


def test_go_uses_the_proxy(go: FakeGo, cache: Cache) -> None:
    settings = replace(BUILD, proxy="http://robot:secret@proxy.example:3128", no_proxy=("10.0.0.0/8", ".example"))
    build = json.loads(get_artifacts([KUBELET], settings, cache)[KUBELET].path.read_text())["environment"]
    assert (build["HTTPS_PROXY"], build["NO_PROXY"]) == (settings.proxy, "10.0.0.0/8,.example")


def test_the_wrapper_repeats_the_modules_replace_directives() -> None:
    module = GoModule(
        "k8s.io/kubernetes",
        "v1.36.4",
        Path(),
        "1.26.0",
        {"k8s.io/api": "v0.0.0", "example.org/fork": "v1.0.0", "example.org/sibling": "v1.2.3"},
        (
            Replacement("k8s.io/api", "./staging/src/k8s.io/api", None),
            Replacement("example.org/fork", "example.org/other", "v1.0.1"),
            Replacement("example.org/sibling", "../sibling", None),
        ),
    )
    assert wrapper_go_mod(module, ("k8s.io/also",)).splitlines()[1:] == [
        "go 1.26.0",
        "require k8s.io/kubernetes v1.36.4",
        "require k8s.io/also v1.36.4",
        "replace k8s.io/api => k8s.io/api v0.36.4",
        "replace example.org/fork => example.org/other v1.0.1",
    ]


def test_a_directory_is_removed_with_its_imports(tmp_path: Path) -> None:
    source = tmp_path / "source"
    (source / "pkg" / "dropped").mkdir(parents=True)
    (source / "pkg" / "dropped" / "dropped.go").write_text("package dropped\n")
    text = 'package main\nimport (\n\t_ "example.org/m/pkg/kept"\n\t_ "example.org/m/pkg/dropped"\n\t"fmt"\n)\n'
    (source / "main.go").write_text(text)
    for path in (source / "main.go", source / "pkg", source):
        path.chmod(0o555 if path.is_dir() else 0o444)
    module = GoModule("example.org/m", "v1.0.0", source, "1.26", {}, ())
    copy_patched(module, tmp_path / "copy", ("pkg/dropped",), {})
    assert not (tmp_path / "copy" / "pkg" / "dropped").exists()
    kept = 'package main\nimport (\n\t_ "example.org/m/pkg/kept"\n\t"fmt"\n)\n'
    assert (tmp_path / "copy" / "main.go").read_text() == kept


def test_files_that_a_published_module_lacks_are_added(tmp_path: Path) -> None:
    source = tmp_path / "source"
    source.mkdir()
    (source / "main.go").write_text("package main\n")
    source.chmod(0o555)
    module = GoModule("example.org/m", "v1.0.0", source, "1.26", {}, ())
    copy_patched(module, tmp_path / "copy", (), {"ui/dist/index.html": "no pages"})
    assert (tmp_path / "copy" / "ui" / "dist" / "index.html").read_text() == "no pages"
    assert (tmp_path / "copy" / "main.go").read_text() == "package main\n"


def test_a_failed_build_shows_its_output_and_keeps_nothing(go: FakeGo, cache: Cache) -> None:
    go.configure(fails="main.go:7: undefined: x")
    with pytest.raises(ArtifactError, match=r"kubernetes 1\.36\.4: the build failed") as caught:
        get_artifacts([KUBELET], BUILD, cache)
    assert "undefined: x" in (caught.value.output or "")
    assert "go build" in (caught.value.command or "")
    assert cache.contents() == []


def test_a_full_disk_matches_no_proxy(go: FakeGo, cache: Cache) -> None:
    go.configure(fails="write /tmp/x: no space left on device")
    with pytest.raises(ArtifactError) as caught:
        get_artifacts([KUBELET], BUILD, cache)
    assert "disk is full" in (caught.value.hint or "")


def test_missing_c_libraries_are_reported(go: FakeGo, cache: Cache) -> None:
    go.configure(fails="Package libseccomp was not found in the pkg-config search path.")
    with pytest.raises(ArtifactError) as caught:
        get_artifacts([ArtifactRef("runc", "1.5.2")], BUILD, cache)
    assert "libseccomp-dev" in (caught.value.hint or "")


def test_a_build_that_hangs_is_stopped(go: FakeGo, cache: Cache) -> None:
    go.configure(seconds=3600)
    with pytest.raises(ArtifactError, match="took longer than"):
        get_artifacts([KUBELET], replace(BUILD, build_deadline=0.5), cache)


def test_an_image_contains_the_static_binary(go: FakeGo, cache: Cache) -> None:
    image = get_artifacts([COREDNS], BUILD, cache)[COREDNS]
    assert image.reference == "registry.k8s.io/coredns/coredns:v1.14.7"
    with tarfile.open(image.path) as archive:
        (manifest,) = json.load(archive.extractfile("manifest.json"))  # type: ignore[arg-type]
        assert manifest["RepoTags"] == [image.reference]
        config = json.load(archive.extractfile(manifest["Config"]))  # type: ignore[arg-type]
        (layer,) = manifest["Layers"]
        content = archive.extractfile(layer)
        assert content is not None
        digest = hashlib.file_digest(content, "sha256").hexdigest()  # type: ignore[arg-type]
        assert config["rootfs"]["diff_ids"] == [f"sha256:{digest}"]
        assert config["config"]["Entrypoint"] == ["/coredns"]
        assert config["config"]["User"] == "65532:65532"
        content.seek(0)
        with tarfile.open(fileobj=content) as files:
            assert {member.name: oct(member.mode) for member in files} == {"tmp": "0o1777", "coredns": "0o755"}


@pytest.mark.parametrize(
    ("origin", "answers", "gives", "pulled"),
    [
        (Origin.AUTO, True, True, True),
        (Origin.AUTO, True, False, False),
        (Origin.AUTO, False, True, False),
        (Origin.RELEASE, True, True, False),  # crane itself is not available
    ],
)
def test_a_served_image_is_pulled_or_else_built(
    go: FakeGo, cache: Cache, monkeypatch: pytest.MonkeyPatch, origin: Origin, answers: bool, gives: bool, pulled: bool
) -> None:
    def pull(crane: Path, reference: str, target: Path, *_: object) -> None:
        if not gives:
            raise Unavailable("it is not there")
        target.write_text(f"{reference}, pulled by {json.loads(crane.read_text())['name']}")

    def require_manifest(_client) -> None:
        if not answers:
            raise RequestError("no route")

    monkeypatch.setattr(RegistryClient, "require_manifest", require_manifest)
    monkeypatch.setattr("kbootstrap.artifacts.images.pull._run_crane", pull)
    found = get_artifacts([COREDNS], replace(BUILD, origin=origin, mirror="http://127.0.0.1:1"), cache)
    assert found[COREDNS].reference == "registry.k8s.io/coredns/coredns:v1.14.7"
    assert found[COREDNS].path.read_bytes().endswith(b", pulled by crane") == pulled
    assert any("coredns" in call for call in go.calls("build")) != pulled


def test_alertmanagers_image_has_this_machines_cas_and_no_key(
    go: FakeGo, cache: Cache, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ref = ArtifactRef("alertmanager", "0.35.0", ArtifactKind.IMAGE)
    (go.home / "module/go.mod").touch()  # it is built in a copy of its module
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cas.pem"))
    with pytest.raises(ArtifactError, match="no CA bundle"):
        get_artifacts([ref], BUILD, cache)
    ca = create_ca("Example CA", "example", datetime.now(UTC), 1)
    (tmp_path / "cas.pem").write_bytes(ca.key + ca.certificate)
    with tarfile.open(get_artifacts([ref], BUILD, cache)[ref].path) as archive:
        (layer,) = (name for name in archive.getnames() if name.endswith("layer.tar"))
        with tarfile.open(fileobj=archive.extractfile(layer)) as files:
            content = files.extractfile("etc/ssl/certs/ca-certificates.crt")
            assert content is not None
            assert content.read() == ca.certificate


def test_image_builds_are_reproducible(tmp_path: Path) -> None:
    binary = tmp_path / "pause"
    binary.write_bytes(b"pause")
    made: list[bytes] = []
    for name in ("a.tar", "b.tar"):
        os.utime(binary, (len(made), len(made)))
        write_image(tmp_path / name, binary, "x/pause:1", Image(repository="x/pause"), name="pause", arch="amd64")
        made.append((tmp_path / name).read_bytes())
    assert made[0] == made[1]


def test_the_cache_key_depends_only_on_its_own_recipe() -> None:
    project = load_catalogue().projects["kubernetes"]
    assert project.go is not None
    source = BuildSource(BUILD)

    def key(**changed: object) -> str | None:
        recipe = project.go.model_copy(update=changed) if project.go else None
        return source.key(
            ArtifactJob("kubernetes", project.model_copy(update={"go": recipe}), "1.36.4", (), "amd64"), "kubelet"
        )

    assert key() == key()
    assert key(tags=("providerless",)) != key()
    assert key(commands={"kubelet": project.go.commands["kubelet"]}) == key()


def test_auto_builds_if_the_download_server_is_unreachable(go: FakeGo, cache: Cache) -> None:
    auto = replace(BUILD, origin=Origin.AUTO, mirror="http://127.0.0.1:1")
    assert KUBELET in get_artifacts([KUBELET], auto, cache)
    assert len(go.calls("build")) == 1


def test_auto_uses_a_cached_build(go: FakeGo, cache: Cache) -> None:
    built = get_artifacts([KUBELET], BUILD, cache)
    assert get_artifacts([KUBELET], replace(BUILD, origin=Origin.AUTO, mirror="http://127.0.0.1:1"), cache) == built
    with pytest.raises(ArtifactError):
        get_artifacts(
            [KUBELET], replace(BUILD, origin=Origin.RELEASE, mirror="http://127.0.0.1:1", retry_pause=0), cache
        )


OBTAIN = """
import sys
from datetime import UTC, datetime
from pathlib import Path
from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.artifact import Origin
from kbootstrap.artifacts.source import SourceSettings
refs = [ArtifactRef("kubelet", "1.36.4")]
settings = SourceSettings(origin=Origin.BUILD, lock_deadline=60.0)
print(get_artifacts(refs, settings, Cache(Path(sys.argv[1])))[refs[0]].sha256)
"""


def test_two_processes_build_once(go: FakeGo, cache: Cache) -> None:
    go.configure(seconds=0.5)
    command = [sys.executable, "-c", OBTAIN, str(cache.root)]
    both = [subprocess.Popen(command, stdout=subprocess.PIPE, text=True) for _ in range(2)]
    digests = {process.communicate(timeout=90)[0].strip() for process in both}
    assert [process.returncode for process in both] == [0, 0]
    assert len(digests) == 1
    assert len(go.calls("build")) == 1


def test_a_killed_build_leaves_no_partial_files(go: FakeGo, cache: Cache) -> None:
    go.configure(seconds=60)
    victim = subprocess.Popen([sys.executable, "-c", OBTAIN, str(cache.root)])
    deadline = time.monotonic() + 60
    while not list(cache.root.glob("work/*/out/kubelet")):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    victim.send_signal(signal.SIGKILL)
    victim.wait()
    os.kill(go.pid(), signal.SIGKILL)
    assert cache.contents() == []
    assert list(cache.root.glob("work/*")), "it must have died in the middle"
    go.configure()
    artifact = get_artifacts([KUBELET], BUILD, cache)[KUBELET]
    assert artifact.path.read_text() != "half"
    assert list(cache.root.glob("work/*")) == []
    assert [path.name for path in cache.root.glob("sha256/*")] == [artifact.sha256]


def test_an_outdated_go_earlier_on_path_is_skipped(go: FakeGo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    old = FakeGo(tmp_path / "old")
    old.configure(version="1.19.8")
    monkeypatch.setenv("PATH", f"{old.home / 'bin'}:{go.home / 'bin'}:/usr/bin:/bin")
    assert find_go("1.26.0").path == go.home / "bin" / "go"
    assert find_go("1.19").path == old.home / "bin" / "go"


def test_a_module_is_downloaded_with_the_go_that_it_requires(
    go: FakeGo, cache: Cache, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    newer = FakeGo(tmp_path / "newer")
    newer.configure(version="1.27.3", needs="1.27.0")
    go.configure(needs="1.27.0")
    monkeypatch.setenv("PATH", f"{go.home / 'bin'}:{newer.home / 'bin'}:/usr/bin:/bin")
    get_artifacts([KUBELET], BUILD, cache)
    assert (len(go.calls("build")), len(newer.calls("build"))) == (0, 1)


def test_an_outdated_go_gives_an_installation_hint(go: FakeGo, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(sys, "executable", str(tmp_path / "bin" / "python"))
    with pytest.raises(ArtifactError, match=r"needs Go 1\.99\.0.*1\.26\.8") as caught:
        find_go("1.99.0")
    assert "uv tool install '.[build]'" in (caught.value.hint or "")


def test_a_go_that_times_out_is_not_reported_as_missing(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "go").write_text("#!/bin/sh\nexec /bin/sleep 60\n")
    (tmp_path / "go").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("kbootstrap.artifacts.go.toolchain._VERSION_TIMEOUT", 0.1)
    with pytest.raises(ArtifactError, match=rf"found: {tmp_path}/go \(`go version` timed out after 0.1 s\)"):
        find_go("1.99.0")


def test_a_missing_tool(tmp_path: Path) -> None:
    with pytest.raises(ArtifactError, match="cannot run nothing-like-it"):
        run_tool(["nothing-like-it"], tmp_path, dict(os.environ), 5, subject="x")


def test_what_is_not_published_for_a_mac_is_built_for_it(go: FakeGo, cache: Cache) -> None:
    ref, mac = ArtifactRef("kube-apiserver", "1.36.4"), replace(BUILD, origin=Origin.RELEASE, os="darwin")
    environment = json.loads(get_artifacts([ref], mac, cache)[ref].path.read_text())["environment"]
    assert (environment["GOOS"], environment["GOARCH"]) == ("darwin", "amd64")
    get_artifacts([ref], mac, cache)
    get_artifacts([ref], BUILD, cache)
    assert len(go.calls("build")) == 2


def test_a_cross_build_names_the_cross_compiler(go: FakeGo, cache: Cache, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kbootstrap.artifacts.go.build._unpack_packages", lambda *_: None)
    go.configure(fails='cgo: C compiler "aarch64-linux-gnu-gcc" not found')
    with pytest.raises(ArtifactError) as caught:
        get_artifacts([ArtifactRef("runc", "1.5.2")], replace(BUILD, arch="arm64"), cache)
    assert "gcc-aarch64-linux-gnu libc6-dev-arm64-cross" in (caught.value.hint or "")
