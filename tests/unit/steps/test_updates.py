"""Finding, downloading and installing updates with this machine's real apt and dpkg, in an isolated root."""

import os
import signal
import subprocess
import time
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.distros.debian import DEBIAN, UPDATES
from kbootstrap.facts.system.updates import Update, Updates, parse_updates
from tests.support.updated_host import Host

pytestmark = pytest.mark.slow


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


@pytest.fixture
def outdated(host: Host) -> Host:
    """`fixed` has a security update that needs a new package; that of `superseded` has a successor in another suite."""
    host.add(*map(host.package, ("fixed", "superseded", "plain", "pinned")))
    host.output("apt-mark hold pinned; apt-mark auto plain")
    fixes = (host.package(name, version=2) for name in ("superseded", "pinned"))
    host.publish("old-security", host.package("fixed", version=2, depends="added"), *fixes)
    host.publish("old-updates", host.package("superseded", version=3), host.package("plain", version=2))
    host.publish("old", host.package("added"))
    return host


ADDED, FIXED = Update("added", "all", "", "1", False), Update("fixed", "all", "1", "2", True)
PLAIN, SUPERSEDED = Update("plain", "all", "1", "2", False), Update("superseded", "all", "1", "3", True)


def test_all_updates_are_installed_except_held_ones(outdated: Host) -> None:
    found = outdated.find()
    assert (set(found.packages), found.held, found.error) == ({ADDED, FIXED, PLAIN, SUPERSEDED}, ("pinned",), "")
    outdated.patch()
    assert outdated.find() == Updates(held=("pinned",))
    assert outdated.output("apt-mark showauto").split() == ["added", "plain"]  # or old kernels would stay forever


def test_a_dry_run_finds_the_security_updates_and_changes_nothing(outdated: Host) -> None:
    before = outdated.files()
    found = outdated.find(security_only=True, dry_run=True)
    assert (set(found.packages), found.held) == ({ADDED, FIXED, SUPERSEDED}, ("pinned",))
    assert outdated.files() == before


@pytest.mark.parametrize("hook", ["Post-Invoke", "Post-Invoke-Success"])
def test_a_dry_run_does_not_make_the_lists_look_fresh(host: Host, hook: str) -> None:
    host.publish("old", host.package("some"))
    stamp = host.root / "stamp"
    with (host.root / "apt.conf").open("a") as settings:
        settings.write(f'APT::Update::{hook} {{"touch {stamp}";}};\n')  # as Ubuntu does
    host.find(dry_run=True)
    assert not stamp.exists()
    host.find()
    assert stamp.exists()


def test_status_reads_the_lists_as_they_are(outdated: Host) -> None:
    assert outdated.status() == Updates(error="no package lists")
    outdated.find()
    before = outdated.files()
    found = outdated.status()
    assert {replace(update, arch="all") for update in found.packages} == {FIXED, PLAIN, SUPERSEDED}
    assert found.held == ("pinned",)
    assert found.list_age is not None and found.list_age < 60
    assert outdated.files() == before


def test_a_query_that_was_cut_off_is_not_taken_for_no_updates() -> None:
    assert parse_updates("age 5\n").error == "the package manager did not respond in time"


@pytest.mark.parametrize("dry_run", [False, True])
def test_a_source_that_cannot_be_read_is_an_error(host: Host, dry_run: bool) -> None:
    (host.root / "etc/apt/sources.list").write_text("deb [trusted=yes] http://127.0.0.1:1/debian old main\n")
    with (host.root / "apt.conf").open("a") as settings:
        settings.write('Acquire::Retries "0"; Acquire::http::Proxy "DIRECT";\n')
    done = host.run(host.confined(DEBIAN.find_updates_script(security_only=False, dry_run=dry_run)))
    assert done.returncode != 0
    assert "127.0.0.1:1" in done.stderr


def test_a_modified_configuration_file_is_kept_and_reported(host: Host) -> None:
    host.add(host.package("some", conffile="first\n"))
    (host.root / "etc/some").write_text("mine\n")
    host.publish("old", host.package("some", version=2, conffile="second\n"))
    assert "message: kept the modified /etc/some;" in host.patch()
    assert [(host.root / "etc" / name).read_text() for name in ("some", "some.dpkg-dist")] == ["mine\n", "second\n"]


@pytest.mark.parametrize("stage", ["script", "unpacking"])
def test_the_next_run_completes_what_a_killed_dpkg_left(host: Host, stage: str) -> None:
    host.add(host.package("some"), host.package("other", depends="some (= 1)"))
    kill = {stage: '[ -e "$DPKG_ROOT/killed" ] || { touch "$DPKG_ROOT/killed"; kill -KILL 0; }'}
    host.publish("old", host.package("some", version=2, **kill), host.package("other", version=2, depends="some (= 2)"))
    with pytest.raises(AssertionError):
        host.patch()
    assert host.find().interrupted
    host.patch()
    assert host.find() == Updates()
    assert host.output("dpkg-query --show").split() == ["other", "2", "some", "2"]


def test_dpkg_survives_the_session_and_is_waited_for(host: Host) -> None:
    host.add(host.package("some"))
    host.publish("old", host.package("some", version=2, script='touch "$DPKG_ROOT/began"; sleep 1.5'))
    host.download(host.find())
    script = host.confined(DEBIAN.install_updates_script(Updates()))
    with subprocess.Popen(["sh", "-euc", script], env=host.environment, start_new_session=True) as session:
        while not (host.root / "began").exists():
            assert session.poll() is None
            time.sleep(0.02)
        os.killpg(session.pid, signal.SIGKILL)
    assert "message: another package manager is running" in host.output(DEBIAN.wait_until_idle)
    assert host.find() == Updates()


def test_broken_dependencies_are_an_error(host: Host) -> None:
    host.output(f"dpkg --install --force-depends {host.package('some', depends='missing')}")
    assert "Depends: missing" in host.find().error


@pytest.mark.parametrize(
    ("name", "full", "message"),
    [
        ("some", "/usr", "/usr has 0 MiB free, and needs 100 MiB"),
        ("some", "/var", "/var has 0 MiB free"),
        ("linux-image-6.1.0-9-amd64", "*/boot", "and needs 2 MiB; apt-get autoremove"),
        ("some", "*/boot", ""),
    ],
)
def test_a_full_file_system_is_refused(host: Host, name: str, full: str, message: str) -> None:
    (host.root / "boot").mkdir()
    (host.root / "boot/initrd.img-6.1.0-8-amd64").write_bytes(os.urandom(2**21))
    host.output(f"{DEBIAN.clear_updates}cp {host.package(name)} {UPDATES}")
    df = f'df() {{ echo; case $2 in {full}) echo "- - - 100" ;; *) echo "- - - 9999999" ;; esac; }}\n'
    done = host.run(df + host.confined(DEBIAN.require_space_script(())))
    assert (done.returncode, message in done.stderr) == (1 if message else 0, True), done.stderr


def test_a_package_manager_that_never_ends_is_an_error(host: Host) -> None:
    with host.locked("var/lib/dpkg/lock-frontend"):
        done = host.run(host.confined(f"KBOOTSTRAP_SCALE=1\n{DEBIAN.wait_until_idle}"))
    assert (done.returncode, f"ps -fp {os.getpid()}" in done.stderr) == (1, True)


def test_a_phased_update_waits_for_its_turn(host: Host) -> None:
    host.add(host.package("some"))
    host.publish("old-updates", host.package("some", version=2))
    with (host.root / "repository/dists/old-updates/main/binary-amd64/Packages").open("a") as index:
        index.write("Phased-Update-Percentage: 0\n")
    with (host.root / "apt.conf").open("a") as settings:
        settings.write('APT::Get::Never-Include-Phased-Updates "true";\n')  # not by chance, as by the machine's ID
    assert host.find() == Updates(held=("some",))
