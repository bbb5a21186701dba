"""keepalived with the configuration that hosts get, in namespaces of its own."""

import os
import re
import subprocess
from pathlib import Path
from shlex import quote

import pytest

from kbootstrap.components.endpoint import fitness
from kbootstrap.components.endpoint.keepalived import PROGRAM, VRRP_STATES
from kbootstrap.facts.network.vrrp import VrrpStatus
from tests.support.contracts.proxies import FULL

pytestmark = pytest.mark.skipif(os.getuid() != 0 or not Path(PROGRAM).exists(), reason="needs root and keepalived")

WITH_SCRIPT = re.sub(r"  track_file \{.*?\}", "  track_script {\n proxy_alive\n }", FULL, flags=re.DOTALL).replace(
    "vrrp_instance", "vrrp_script proxy_alive {\n script /bin/true\n user root\n }\nvrrp_instance"
)
"""As up to kbootstrap 0.6."""
VERDICT = fitness.DIRECTORY / "proxy_useful"

HOST = """\
set -e
mount -t tmpfs -o mode=755 none /run; mount -t tmpfs none /tmp
ip link add eth0 type veth peer name peer; ip link set peer up; ip link set eth0 up
ip address add 198.18.0.11/24 dev eth0
systemctl() { printf 'ActiveState=active\\nMainPID=%s\\n' "$MAINPID"; }
logged() { n=0; until grep -q "$1" /run/log; do [ $((n += 1)) -lt 300 ] || return 1; sleep 0.1; done; }
trap 'cat /run/log >&2' EXIT
"""


def status_after(then: str, config: str = FULL, before: str = "") -> VrrpStatus | None:
    """Starts keepalived between the shell commands `before` and `then`, and reads its status."""
    script = "\n".join(
        (
            HOST,
            fitness.MAKE_DIRECTORIES,
            before,
            f"printf %s {quote(config)} >/run/conf; : >/run/log",
            f"{PROGRAM} --dont-fork --vrrp --log-console --no-syslog --use-file=/run/conf >>/run/log 2>&1 & MAINPID=$!",
            then,
            f"( {VRRP_STATES.command}\n)",
        )
    )
    unshared = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-c", script]
    done = subprocess.run(unshared, capture_output=True, timeout=90, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return VRRP_STATES.value(done.stdout)


def test_a_verdict_counts_at_the_start_and_ends_with_its_file() -> None:
    status = status_after(f"logged FAULT; rm {VERDICT}; logged 'Entering MASTER'", before=f"echo 1 >{VERDICT}")
    assert status == VrrpStatus({"kube_endpoint": "MASTER"}, ())


def test_two_verdicts_survive_a_reload_and_end_one_by_one() -> None:
    other = fitness.DIRECTORY / "proxy_alive"
    then = f"""\
logged 'Entering MASTER'; echo 1 | tee {VERDICT} >{other}; logged FAULT; : >/run/log
kill -HUP $MAINPID; logged Reloading; sleep 0.5; rm {other}; sleep 0.5
if grep BACKUP /run/log; then exit 1; fi
rm {VERDICT}; logged 'Entering MASTER'"""
    assert status_after(then) == VrrpStatus({"kube_endpoint": "MASTER"}, ())


def test_a_reload_from_scripts_to_files_keeps_the_vip_until_a_check_fails() -> None:
    then = f"""\
logged 'Entering MASTER'; : >/run/log; printf %s {quote(FULL)} >/run/conf
kill -HUP $MAINPID; logged Reloading; sleep 1
if grep -E 'FAULT|BACKUP' /run/log; then exit 1; fi
echo 1 >{VERDICT}.new; mv {VERDICT}.new {VERDICT}; logged FAULT"""
    assert status_after(then, WITH_SCRIPT) == VrrpStatus({"kube_endpoint": "FAULT"}, ("proxy_useful",))


def test_the_status_names_a_failing_script_of_an_earlier_release() -> None:
    status = status_after("logged 'proxy_alive) failed'", WITH_SCRIPT.replace("/bin/true", "/bin/false"))
    assert status == VrrpStatus({"kube_endpoint": "FAULT"}, ("proxy_alive",))
