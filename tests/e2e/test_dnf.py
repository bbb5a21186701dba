"""The scripts of the RHEL family with the real dnf and rpm, in the stand-in's root file system. It boots no host."""

import subprocess
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from http.server import ThreadingHTTPServer
from pathlib import Path

import pytest

from kbootstrap.distros.facts import InstalledPackages, PendingUpdates, SourcesReachable
from kbootstrap.distros.rhel import RHEL
from kbootstrap.events import ignore
from kbootstrap.facts.system.updates import Update, Updates, parse_updates
from kbootstrap.lab import base, keys
from kbootstrap.lab.likeness import recipes
from kbootstrap.lab.nspawn import container
from kbootstrap.steps.package import export_script
from tests.support.e2e.apt_proxy import Proxy

_ENTER = """\
mount -t overlay -o "lowerdir=$1,upperdir=upper,workdir=work" overlay root
mount -t proc proc root/proc; mount --rbind /dev root/dev
exec env -i PATH=/usr/sbin:/usr/bin LC_ALL=C chroot root sh -euc "$2"
"""

_PRELUDE = """\
tell() { echo "message: $*"; }
package() { # NAME VERSION [TAGS [SECTIONS]]
  printf '%s\\n' "Name: $1" "Version: $2" "Release: 1" "Summary: s" "License: l" "BuildArch: noarch" "${3:-}" \\
    %description "${4:-%files}" >/tmp/spec
  rpmbuild --quiet -bb --define '_rpmdir /srv' --define '__os_install_post %{nil}' /tmp/spec
}
publish() { createrepo_c --quiet /srv; }
"""

_ADVISORY = """\
<updates><update type="security"><id>SA-1</id><pkglist><collection>
<package name="fixed" epoch="0" version="2" release="1" arch="noarch"><filename>fixed.rpm</filename></package>
</collection></pkglist></update></updates>"""


@dataclass(frozen=True, slots=True)
class System:
    """A copy of the stand-in, whose repository in /srv only the proxy in `environment` can reach."""

    base: Path
    directory: Path
    environment: dict[str, str]

    def run(self, script: str, code: int = 0) -> str:
        """Return the output of a script, followed by its errors if it must fail."""
        whole = _PRELUDE + export_script(self.environment) + script
        command = ["unshare", "--mount", "--pid", "--fork", "sh", "-euc", _ENTER, "sh", str(self.base), whole]
        done = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=240, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + (done.stderr if code else "")

    def installed(self) -> dict[str, str]:
        return dict(InstalledPackages().value(self.run(InstalledPackages().command).encode()))

    def find(self, *, security_only: bool = False, dry_run: bool = False) -> Updates:
        return parse_updates(self.run(RHEL.find_updates_script(security_only=security_only, dry_run=dry_run)))

    def status(self) -> Updates:
        return parse_updates(self.run(f"KBOOTSTRAP_SCALE=2000\n{PendingUpdates().command}"))

    def patch(self, updates: Updates) -> str:
        download = RHEL.download_script(updates.packages) if updates.packages else ""
        self.run(f"{RHEL.clear_updates}{download}\n{RHEL.require_space_script(updates.packages)}")
        return self.run(f"unset http_proxy\n{RHEL.install_updates_script(updates)}")


@pytest.fixture
def system(tmp_path: Path) -> Iterator[System]:
    root = base.ensure_root(Path.home() / keys.CACHE, recipes.recipe(container.recipe(), "rhel"), ignore)
    for name in ("upper/srv", "work", "root"):
        (tmp_path / name).mkdir(parents=True)
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Proxy, directory=str(tmp_path / "upper/srv"))) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        made = System(root, tmp_path, {"http_proxy": f"http://127.0.0.1:{server.server_port}"})
        made.run("sed -i 's|^baseurl=.*|baseurl=http://127.0.0.1:1/|' /etc/yum.repos.d/baseos.repo")
        yield made
        server.shutdown()


def test_installation_and_removal(system: System) -> None:
    probe = f"set +eu\n{SourcesReachable().command}"
    system.run("package needed 1; package ours 1 'Requires: needed'; package shared 1; publish")
    assert system.run(probe) == "yes\n"
    assert system.run(f"unset http_proxy\n{probe}") == ""
    before = system.installed()
    assert "curl" in before  # from curl-minimal

    lock = "mkdir -p /var/lib/dnf; sleep 8 & printf $! >/var/lib/dnf/rpmdb_lock.pid\n"
    assert "another package manager is running: sleep" in system.run(lock + RHEL.install_script(["ours", "shared"]))
    assert "is running: sleep" in system.run(lock + RHEL.wait_until_idle)
    assert "did not finish within" in system.run(
        f"KBOOTSTRAP_SCALE=1\n{lock.replace('8', '99')}{RHEL.wait_until_idle}", code=1
    )
    system.run("rm /var/lib/dnf/rpmdb_lock.pid; package theirs 1 'Requires: shared'; publish")
    system.run(RHEL.install_script(["theirs"]))  # not in the cached lists
    assert "misspelled" in system.run(RHEL.install_script(["misspelled"]), code=1)

    system.run(f"printf '%s\\n' ours shared never-installed >/tmp/list\n{RHEL.remove_script('/tmp/list')}")
    assert system.installed().keys() - before.keys() == {"shared", "theirs"}


def test_modules_are_those_of_the_running_and_the_next_kernel(system: System) -> None:
    system.run("for version in 6.1 6.2 6.3; do package kernel-modules-extra $version 'Provides: kernel'; done; publish")
    script = f"uname() {{ echo $release; }}\n{RHEL.install_modules_script()}"
    system.run(f"install -D /dev/null /lib/modules/6.2-1.noarch/vmlinuz; release=6.1-1.noarch\n{script}")
    assert sorted(system.run("rpm --query --queryformat='%{VERSION} ' kernel-modules-extra").split()) == ["6.1", "6.2"]
    assert "dnf upgrade kernel" in system.run(f"release=6.0-1.noarch\n{script}", code=1)


def test_updates(system: System) -> None:
    assert system.status() == Updates(error="no package lists")
    configured = "$(printf '%s\\n' %install 'mkdir %{buildroot}/etc; echo %{version} >%{buildroot}/etc/plain' %files \
        '%config(noreplace) /etc/plain')"
    system.run(f"""\
for version in 1 2; do
  package plain $version '' "{configured}"; package pinned $version; package kernel $version
done
package fixed 1; package added 1; package fixed 3 'Requires: added'; publish
cd /srv/noarch; rpm --install fixed-1* plain-1* pinned-1* kernel-1*
echo mine >/etc/plain; echo excludepkgs=pinned >>/etc/dnf/dnf.conf""")
    assert "do not say which" in system.find(security_only=True, dry_run=True).error
    system.run(f"echo '{_ADVISORY}' >/tmp/updateinfo.xml; modifyrepo_c /tmp/updateinfo.xml /srv/repodata")
    fixes = (Update("added", "noarch", "", "1-1", False), Update("fixed", "noarch", "1-1", "3-1", True))
    others = tuple(Update(name, "noarch", "1-1", "2-1", False) for name in ("kernel", "plain"))
    assert system.find(security_only=True, dry_run=True) == Updates(fixes)
    assert system.status().error == "no package lists"

    assert system.find() == Updates((*fixes, *others), held=("pinned",))
    status = system.status()
    assert (status.packages, status.has_old_lists) == ((*fixes, *others), False)
    system.patch(Updates(fixes))
    assert "kept the modified /etc/plain;" in system.patch(Updates(others))
    assert system.find() == Updates(held=("pinned",))

    system.run("rpm --install --oldpackage /srv/noarch/fixed-1*")  # what a killed transaction leaves
    assert system.find().interrupted
    system.run(RHEL.install_updates_script(Updates(interrupted=True)))
    assert system.find() == Updates(held=("pinned",))
