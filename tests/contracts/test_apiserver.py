"""kube-apiserver on its own etcd: what clients receive that have seen a later revision than the current one."""

import os
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kbootstrap.components.control_plane.kube_controller_manager import RELEASE_SCRIPT
from kbootstrap.components.shell.scripts import install_script
from tests.support.contracts.apiserver import KUBECONFIG, LEASES, Apiserver, apiserver
from tests.support.contracts.cached import program
from tests.support.local_host import standalone

__all__ = ["apiserver"]


def test_a_watch_from_a_future_revision_receives_no_events(apiserver: Apiserver) -> None:
    """This is why `restore --undo` lists what to restart."""
    now = int(apiserver.ask("/api/v1/namespaces")["metadata"]["resourceVersion"])
    watch = "/api/v1/namespaces?watch=1&timeoutSeconds=3&resourceVersion"
    with ThreadPoolExecutor() as pool:
        heard = [pool.submit(apiserver.ask, f"{watch}={since}") for since in (now, now + 10**9)]
        time.sleep(1)
        apiserver.ask("/api/v1/namespaces", {"metadata": {"name": "new"}})
        assert [[event["object"]["metadata"]["name"] for event in one.result()] for one in heard] == [["new"], []]


def test_a_stopped_controller_manager_releases_only_its_own_lease(apiserver: Apiserver, tmp_path: Path) -> None:
    """The controller-manager has only its default RBAC permissions."""
    config, script = tmp_path / "config", tmp_path / "release"
    config.write_text(KUBECONFIG.replace("PORT", str(apiserver.port)))
    script.write_text(standalone(install_script(RELEASE_SCRIPT, kubectl=program("kubectl"), kubeconfig=config)))
    lease = {"metadata": {"name": "kube-controller-manager"}, "spec": {"leaseDurationSeconds": 12}}
    for holder, left in ((f"{os.uname().nodename}_1a2b", None), ("another_1a2b", "another_1a2b")):
        apiserver.ask(LEASES, {**lease, "spec": {**lease["spec"], "holderIdentity": holder}})
        done = subprocess.run(["sh", script], check=False, capture_output=True, text=True)
        assert (done.returncode, done.stderr) == (0, "")
        assert apiserver.holder("kube-controller-manager") == left
        apiserver.ask(f"{LEASES}/kube-controller-manager", method="DELETE")
