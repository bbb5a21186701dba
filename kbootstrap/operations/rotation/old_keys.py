"""Delete the copies of the private keys that a rotation has replaced.

A CA from the user's own PKI stays valid outside the cluster, and restoring an earlier backup revives any old key.
"""

from kbootstrap.operations.rotation.api import Hosts
from kbootstrap.pki import paths
from kbootstrap.pki.rotation_record import PAIRS, RotationRecord
from kbootstrap.steps.step import REPLACED
from kbootstrap.workflows.hosts.parallel import on_all


def delete_old_keys(hosts: Hosts, record: RotationRecord) -> None:
    """Delete the earlier versions of the rotated keys on the control-plane hosts. Raises CommandFailed.

    Those of the rotation's record go too: each has the keys that were new at its time.
    """
    if not record.pairs:
        return
    files = (*(PAIRS[key][1] for key in record.pairs), paths.ROTATION)
    copies = " ".join(f"{file.parent / REPLACED / file.name}.*" for file in files)
    holders = {host.name: hosts.connections[host.name] for host in hosts.cluster.control_planes}
    on_all(holders, lambda _name, host: host.run(f"rm -f {copies}").require("the old keys cannot be deleted"))
