"""A user with real sudo."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from kbootstrap.model.cluster import Host, Sudo
from tests.support.ssh.server import Server

USER = "kbtest"
PASSWORD = "correct horse"
HASHED = "$6$kbootstrap$MkxmqMuMA7t4cNb4FQ7Jl5s9NE0dwmIbAwTOXAfw9TSw.wjOSnxCYc7yqky7RLR6/OC1wbruIMcEDfy3YJoZk1"
PAM = """\
auth sufficient pam_unix.so
auth optional pam_exec.so seteuid quiet log={log} /bin/echo refused
auth requisite pam_deny.so
account required pam_unix.so
session required pam_unix.so
"""
"""Records each rejected password."""
GREEDY_SUDO = """\
#!/bin/sh
sleep 0.3
dd bs=65536 count=1 status=none >/dev/null
shift 4
exec /var/log/sudo -n "$@"
"""
"""Consumes all pending input with the password, as sudo-rs does, which Debian 12 lacks; called with -k -S -p PROMPT."""
IN_NAMESPACE = """\
mount -t tmpfs none /var/log && cp -p "$(command -v sudo)" /var/log/sudo || exit 1
for name in passwd shadow sudoers; do mount --bind "$0/$name" "/etc/$name" || exit 1; done
[ ! -e "$0/sudo" ] || mount --bind "$0/sudo" "$(command -v sudo)" || exit 1
mount --bind "$0/pam" /etc/pam.d/sudo || exit 1
exec "$@"
"""


@pytest.fixture(params=["sudo", pytest.param("sudo-rs", marks=pytest.mark.optional)])  # not in Debian 12
def make_sudoer(
    request: pytest.FixtureRequest, make_server: Callable[..., Server], tmp_path: Path
) -> Callable[..., Host]:
    """A host that one logs in to as an ordinary user, with these lines in its sudoers."""

    (tmp_path / "hasty").write_text(GREEDY_SUDO)
    program = tmp_path / "hasty" if request.param == "hasty" else shutil.which(request.param)
    if program is None:
        pytest.skip(f"there is no {request.param} here")

    def make(*sudoers: str, sudo: Sudo = Sudo.NOPASSWD, shell: str = "/bin/bash") -> Host:
        etc = tmp_path / "etc"
        etc.mkdir()
        if request.param != "sudo":
            shutil.copy(program, etc / "sudo")
            (etc / "sudo").chmod(0o4755)
        _file(etc / "passwd", Path("/etc/passwd").read_text() + f"{USER}:x:4242:4242::/tmp:{shell}\n", 0o644)
        _file(etc / "shadow", Path("/etc/shadow").read_text() + f"{USER}:{HASHED}:20000:0:99999:7:::\n", 0o640)
        _file(etc / "sudoers", "".join(f"{line}\n" for line in ("root ALL=(ALL:ALL) ALL", *sudoers)), 0o440)
        _file(etc / "pam", PAM.format(log=tmp_path / "tries"), 0o644)
        wrapper = ["unshare", "--mount", "--propagation", "private", "sh", "-c", IN_NAMESPACE, etc]
        # sshd would read the file as the user, who may not enter the test's directory.
        options = {"AuthorizedKeysCommand": f"/bin/cat {tmp_path}/sshd0/authorized_keys"}
        server = make_server(wrapper=wrapper, AuthorizedKeysCommandUser="root", **options)
        return server.host(user=USER, sudo=sudo)

    return make


def _file(path: Path, content: str, mode: int) -> None:
    path.write_text(content)
    path.chmod(mode)
