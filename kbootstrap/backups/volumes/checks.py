"""Read the backups of volumes back on their hosts, for `backup verify`."""

from kbootstrap.agent.storage.lines import VOLUMES
from kbootstrap.backups.volumes.runs import run_on_nodes
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh


def verify_volumes(cluster: Cluster, emit: Sink, *, everything: bool) -> list[tuple[str, str, bool, str]]:
    """Have the nodes read their current repositories in full, or all that they have written.

    Return the target, the name, whether it is intact, and the error of each. Raises CommandFailed or Locked.
    """
    lines = run_on_nodes(cluster, sh(t"verify --all") if everything else sh(t"verify"), emit)
    return [(target, f"{VOLUMES}/{name}", not error, error) for target, name, error in lines]
