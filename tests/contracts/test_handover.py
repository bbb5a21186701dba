"""The drain of a virtual IP, with real nft and TCP connections in a network namespace of its own."""

import json
import os
import shutil
import subprocess
import sys
from ipaddress import ip_address

import pytest

from kbootstrap.components.endpoint import handover

pytestmark = pytest.mark.skipif(os.getuid() != 0 or not shutil.which("nft"), reason="needs root and nft")

VIPS = ("198.18.0.100", "2001:2::100")
SETUP = f'ip link set lo up; ip address add {VIPS[0]} dev lo; ip address add {VIPS[1]} dev lo nodad; exec "$@"'

CLIENTS = """\
import json, socket, subprocess, sys, time
script, vip, closes = sys.argv[1:]
socket.setdefaulttimeout(0.3)
family, source = (socket.AF_INET6, "::1") if ":" in vip else (socket.AF_INET, "127.0.0.1")
server = socket.create_server((vip, 6443), family=family)

def connect():
    try:
        return socket.create_connection((vip, 6443), source_address=(source, 0)), server.accept()[0]
    except TimeoutError:
        return None

def is_served(client, accepted):
    try:
        return client.send(b"x") and accepted.recv(1) == b"x"
    except OSError:
        return False

def wait_until_accepting(wanted):
    command = f"nft list set {'ip6' if ':' in vip else 'ip'} kbootstrap-handover accepting"
    while ("elements" in subprocess.getoutput(command)) != wanted:
        time.sleep(0.02)

persistent, drain = connect(), subprocess.Popen(["sh", "-euc", script])
wait_until_accepting(True)
recent = connect()
wait_until_accepting(False)
began = time.monotonic()
found = {"draining": [bool(connect()), is_served(*recent), is_served(*persistent)]}
if closes:
    recent[0].close()
found |= {"code": drain.wait(), "seconds": time.monotonic() - began}
print(json.dumps(found | {"drained": [bool(connect()), is_served(*persistent)]}))
"""


@pytest.mark.parametrize("vip", VIPS)
@pytest.mark.parametrize("closes", ["closes", ""])
def test_the_drain_lasts_until_recent_connections_close_or_it_times_out(vip, closes, monkeypatch):
    monkeypatch.setattr(handover, "DRAIN_SECONDS", 4)
    monkeypatch.setattr(handover, "RULE_TTL_SECONDS", 30)
    clients = (sys.executable, "-c", CLIENTS, handover.drain_vips(map(ip_address, VIPS)), vip, closes)
    command = ["unshare", "--net", "--pid", "--kill-child", "sh", "-ec", SETUP, "sh", *clients]
    found = json.loads(subprocess.run(command, stdout=subprocess.PIPE, timeout=60, check=True).stdout)
    assert (found.pop("seconds") < 3) == bool(closes)
    assert found == {"code": 0, "draining": [False, True, True], "drained": [False, False]}
