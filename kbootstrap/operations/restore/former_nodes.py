"""The nodes in a backup that the restored cluster does not have.

Their objects would count as Ready and get new pods. Beside a running original, they would also lead `kubectl exec` to
that cluster's containers.
"""

from collections.abc import Container, Iterator, Mapping

from kbootstrap.backups.serving.serve import ScratchEtcd
from kbootstrap.components.etcd.unknown_hosts import api_nodes
from kbootstrap.facts.fact import Facts
from kbootstrap.grouping import named
from kbootstrap.kube.client import Client
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.operations.restore.etcd_edits import delete_keys
from kbootstrap.operations.restore.fork import begun_fork
from kbootstrap.operations.runner.proposal import Stage, action
from kbootstrap.operations.runner.run import Run

_NODES = "/registry/minions/"


def plan_former_nodes(
    run: Run, facts: Mapping[str, Facts], etcd: ScratchEtcd | None, api: Client | None
) -> tuple[list[Stage], list[str]]:
    """Return the stage that deletes the Nodes of hosts that are gone, and a warning. Raises ApiError, CommandFailed.

    In place, a host is gone only if the running API does not have it either: the inventory may be outdated. Without
    the backup's `api`, the pods are left to the garbage collector, which takes a minute.
    """
    live = {node.name for node in api_nodes(run.cluster, facts)}
    is_new = begun_fork(run) and not layout_of(run.cluster).tool  # with kubeadm, the inventory may lack workers
    if etcd is None or not (live or is_new):
        return [], []
    stored = {key.removeprefix(_NODES) for key, _ in etcd.member.client.get(_NODES, "--prefix", "--keys-only").entries}
    if not (gone := stored - live - {host.name for host in run.cluster.hosts}):
        return [], []
    keys, names = [*(_pod_keys(api, gone) if api else ()), *(_NODES + name for name in gone)], named(sorted(gone))
    stage = action("former-nodes", f"delete the nodes {names}", lambda run: delete_keys(run, keys))
    return [stage], [f"These nodes of the backup are not in the inventory, and are deleted with their pods: {names}."]


def _pod_keys(api: Client, nodes: Container[str]) -> Iterator[str]:
    for pod in api.paginate("/api/v1/pods"):
        if pod["spec"].get("nodeName") in nodes:
            yield f"/registry/pods/{pod['metadata']['namespace']}/{pod['metadata']['name']}"
