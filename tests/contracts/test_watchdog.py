"""The agent's watchdog with real daemons, in namespaces of their own. Only `systemctl show` is replaced."""

import os
import subprocess
from pathlib import Path
from shlex import quote
from tempfile import TemporaryDirectory

import pytest

from kbootstrap.components.daemons import HANGS
from kbootstrap.components.endpoint import fitness, keepalived, nginx
from kbootstrap.components.monitoring.watchdog import config_of
from kbootstrap.components.service import NGINX
from tests.support.agent_servers import install
from tests.support.contracts.cached import program
from tests.support.contracts.proxies import FULL
from tests.support.golden.contexts import TOPOLOGIES

pytestmark = pytest.mark.skipif(
    os.getuid() != 0 or not all(Path(one).exists() for one in (keepalived.PROGRAM, NGINX)),
    reason="needs root, nginx and keepalived",
)

FAST = config_of(TOPOLOGIES["vip"], TOPOLOGIES["vip"].host("cp1"))._replace(
    scale=0.06,
    address="127.0.0.1",
    apiserver_peers=["https://127.0.0.1:2"],
    etcd_members="/run/members",
    etcd_ca="/run/tls.crt",
    etcd_client=["/run/tls.crt", "/run/tls.key"],
)
HOST = f"""\
set -e
mount -t tmpfs -o mode=755 none /run; cd /run; mkdir {FAST.directory}; ip link set lo up
printf '#!/bin/sh\\nshift 2; for unit; do cat /run/$unit; echo; done' >systemctl; chmod +x systemctl; PATH=/run:$PATH
started() {{ printf 'MainPID=%s\\nActiveState=%s\\n' $! "${{2:-active}}" >"/run/$1"; }}
watch() {{
  jq '.config.units = ($ARGS.positional | map(capture("(?<key>.*?)=(?<value>.*)")) | from_entries)' $config \\
    --args "$@" >config
  setpriv --bounding-set=-all,+kill $agent config >>/run/log 2>&1 &
}}
await() {{ for _ in {{1..600}}; do eval "$1" &>/dev/null && return; sleep 0.05; done; echo "never: $1" >&2; exit 1; }}
gone() {{ await "[ ! -e /proc/$1 ]"; }}
trap 'sleep 0.1; cat /run/log' EXIT
"""
LISTEN = """listen() { exec perl -MIO::Socket -e "\\$s = IO::Socket::$1, Listen => 999) or die; $2"; }"""


def restarts(commands: str, scale: float = FAST.scale) -> list[str]:
    """Run the shell commands, and return the watchdog's log."""
    with TemporaryDirectory() as directory:
        *agent, config = install(Path(directory), "watchdog", FAST._replace(scale=scale))
        text = f"{HOST}agent={quote(' '.join(agent))} config={config}\n{commands}"
        unshared = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc", "bash", "-c", text]
        done = subprocess.run(unshared, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return sorted(done.stdout.replace(" restarting, because", "").splitlines())


def test_only_an_idle_daemon_that_accepts_and_never_responds_is_restarted() -> None:
    assert restarts(f"""{LISTEN}
nft 'table ip t {{ chain c {{ type filter hook output priority 0; tcp dport 4 drop; }}; }}'
listen 'INET->new(LocalPort => 1' sleep & started deadlocked; deadlocked=$!
listen 'UNIX->new(Local => "/run/s"' sleep & started socket; socket=$!
listen 'INET->new(LocalPort => 2' 'setpriority 0, 0, 19; 1 while 1' & started busy
listen 'INET->new(LocalPort => 3' sleep & started starting activating
listen 'INET->new(LocalPort => 4' sleep & started firewalled
sleep 99 & started closed
at=https://127.0.0.1
watch deadlocked=$at:1 socket=unix:///run/s busy=$at:2 starting=$at:3 firewalled=$at:4 closed=$at:5
gone $deadlocked; gone $socket; sleep 0.7
""") == ["deadlocked: it did not respond", "socket: it did not respond"]


def test_a_suspended_host_restarts_nothing() -> None:
    commands = """sleep 99 & started daemon; daemon=$!
watch daemon=; sleep 1; kill -STOP $! $daemon; sleep 1.5; kill -CONT $! $daemon; sleep 0.5"""
    assert restarts(commands, 0.2) == []


@pytest.mark.parametrize("process", ["$master", "$(pgrep --newest --parent $master)"])
def test_a_frozen_nginx_process(process: str) -> None:
    assert restarts(f"""
echo 'daemon off; pid /run/pid; worker_processes 2; events {{}}' >conf
{NGINX} -e stderr -c /run/conf & started {nginx.UNIT}; master=$!
await '[ $(pgrep --count --parent $master) = 2 ]'
watch {nginx.UNIT}=http://127.0.0.1:1
kill -STOP {process}; await '! pgrep -x nginx'
""") == [f"{nginx.UNIT}: it was frozen"]


def test_keepalived_drops_the_vip_of_its_frozen_predecessor_and_may_idle_in_its_fault_state() -> None:
    commands = f"""
ip link add eth0 type veth peer name peer; ip link set peer up; ip link set eth0 up
ip address add 198.18.0.11/24 dev eth0
{fitness.MAKE_DIRECTORIES}
printf %s {quote(FULL)} >conf
start() {{ {keepalived.PROGRAM} --dont-fork --vrrp --no-syslog --use-file=/run/conf & started {keepalived.UNIT}; }}
start; main=$!; watch {keepalived.UNIT}=
await 'ip address | grep /32'
kill -STOP $(pgrep --parent $main); await '! pgrep -x keepalived'
ip address | grep -q /32
echo 1 >{fitness.DIRECTORY}/proxy_alive; start; await '! ip address | grep /32'; sleep 5
"""
    assert restarts(commands, 0.1) == [f"{keepalived.UNIT}: it was frozen"]


ETCD = """
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.crt -subj /CN=etcd \\
  -addext subjectAltName=IP:127.0.0.1,IP:127.0.0.2,IP:127.0.0.3 2>/dev/null
echo 1=https://127.0.0.1:2380,2=https://127.0.0.2:2380,3=https://127.0.0.3:2380 >members
for n in 3 2 1; do
  at=https://127.0.0.$n
  $etcd --name=$n --initial-cluster=$(<members) --{listen,initial-advertise}-peer-urls=$at:2380 --peer-auto-tls \\
    --{listen,advertise}-client-urls=$at:2379 --{cert,trusted-ca}-file=tls.crt --key-file=tls.key \\
    --listen-metrics-urls=http://127.0.0.$n:2381 --heartbeat-interval=30 --election-timeout=300 2>/dev/null &
  member[n]=$!
done
started etcd.service
for n in 1 2 3; do await "curl --noproxy '*' --fail --max-time 1 127.0.0.$n:2381/health"; done
watch 'etcd.service=http://127.0.0.1:2381/health?serializable=true'
"""


def test_etcd_is_restarted_once_the_others_have_a_quorum() -> None:
    commands = f"""etcd={program("etcd")}{ETCD}
kill -STOP ${{member[2]}} ${{member[3]}}; sleep 1
kill -STOP ${{member[1]}}; sleep 1; [ ! -s log ]
kill -CONT ${{member[2]}} ${{member[3]}}; gone ${{member[1]}}
"""
    assert restarts(commands, 0.15) == ["etcd.service: it was frozen"]


def test_an_etcd_member_that_the_quorum_may_need_is_left_alone() -> None:
    commands = f"""{LISTEN}; etcd={program("etcd")}{ETCD}
kill $!; kill -KILL ${{member[3]}}
listen 'INET->new(LocalPort => 1' sleep & started etcd.service
watch etcd.service=http://127.0.0.1:1
await '[ -e {FAST.directory}/etcd.service ]'; sleep 2
set +e  # as in a batch of facts
{HANGS.command}
"""
    assert restarts(commands) == ["unresponsive etcd.service"]


def test_the_only_etcd_member_is_restarted_late() -> None:
    commands = """echo https://127.0.0.1:2380 >members; sleep 99 & started etcd.service; etcd=$!
watch etcd.service=http://127.0.0.1:1; kill -STOP $etcd; gone $etcd"""
    assert restarts(commands, 0.02) == ["etcd.service: it was frozen"]


def test_an_apiserver_is_left_alone_while_the_others_hang_too() -> None:
    commands = f"""{LISTEN}
listen 'INET->new(LocalPort => 2' sleep & peer=$!
listen 'INET->new(LocalPort => 1' sleep & started {FAST.apiserver_unit}; own=$!
watch {FAST.apiserver_unit}=https://127.0.0.1:1
await '[ -e {FAST.directory}/{FAST.apiserver_unit} ]'; sleep 2.5; [ ! -s log ]
kill $peer; gone $own"""
    assert restarts(commands) == [f"{FAST.apiserver_unit}: it did not respond"]
