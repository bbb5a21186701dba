"""Selection of the VIP holder as the target of a fault."""

from kbootstrap.drills.model.ground import Ground
from kbootstrap.drills.model.refused import Refused
from kbootstrap.model.cluster import Host
from kbootstrap.workflows.guards.addresses import anybody_fit


def replaceable_holder(ground: Ground) -> Host:
    """Return the VIP holder if another host can take over now. The same check runs before a holder is rebooted.

    Raises NotPossible if no host holds the VIP, and Refused if no other host can take it over.
    """
    holder = ground.holder
    others = [host for host in ground.cluster.vip_hosts if host != holder]
    if not anybody_fit(ground.lit(others)):
        raise Refused(
            f"no other host would take the VIP from {holder.name}",
            [f"{host.name}: keepalived is not running, or one of its checks fails" for host in others],
            hint="run `kbootstrap status` to see what is wrong with them",
        )
    return holder
