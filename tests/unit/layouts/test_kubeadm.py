"""The shell functions that find the etcd of kubeadm or kubespray, with a shell that poses as etcd."""

import os
import shutil
import subprocess
from contextlib import contextmanager

import pytest

from kbootstrap.layouts.kubeadm import KUBEADM

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="needs a network namespace")]

ETCDCTL = '#!/bin/sh\necho "$ETCDCTL_ENDPOINTS $ETCDCTL_CACERT $*"\n'


@contextmanager
def etcd(directory, options, prefix=()):
    """Run the fake in a network namespace of its own, and yield a function that runs etcdctl there."""
    shutil.copy("/bin/sh", directory / "etcd")
    (directory / "etcdctl").write_text(ETCDCTL)
    (directory / "etcdctl").chmod(0o755)
    (directory / "key").touch()
    command = ["unshare", "--net", *prefix, "./etcd", "-c", "echo; read line", *options]
    with subprocess.Popen(command, cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        enter = ["nsenter", f"--net=/proc/{process.pid}/ns/net", "sh", "-c", f"{KUBEADM.etcdctl} member list"]
        yield lambda: subprocess.run(enter, capture_output=True, text=True, check=False)


def flags(directory, port=2379):
    urls = (f"--listen-client-urls=https://a:{port},https://b:{port}", "--advertise-client-urls", "https://a:2379")
    return [*urls, f"--key-file={directory}/key", "--trusted-ca-file=/ca.pem"]


def test_it_is_found_by_its_flags(tmp_path):
    with etcd(tmp_path, flags(tmp_path)) as etcdctl:
        assert etcdctl().stdout == "https://a:2379 /ca.pem member list\n"


def test_it_is_found_by_its_environment(tmp_path):
    variables = [f"ETCD_{name}_CLIENT_URLS=https://a:2379" for name in ("LISTEN", "ADVERTISE")]
    with etcd(tmp_path, [], ["env", *variables, f"ETCD_KEY_FILE={tmp_path}/key", "ETCD_TRUSTED_CA_FILE=/c"]) as etcdctl:
        assert etcdctl().stdout == "https://a:2379 /c member list\n"


@pytest.mark.parametrize(
    ("port", "prefix"), [(2383, ()), (2379, ("setpriv", "--reuid=nobody"))], ids=["etcd of events", "a user's process"]
)
def test_another_etcd_is_ignored(tmp_path, port, prefix):
    tmp_path.chmod(0o755)
    with etcd(tmp_path, flags(tmp_path, port), prefix) as etcdctl:
        done = etcdctl()
    assert (done.returncode, done.stdout, "no etcd member" in done.stderr) == (1, "", True)
