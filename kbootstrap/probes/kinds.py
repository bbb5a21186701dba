"""The names of the probe kinds. A probe sent from another location has that location as a suffix: `api-new.w1`."""

API_WRITES = ("write-new", "write-kept")
"""Probes that create objects through the API."""

ETCD_WRITE = "etcd-write"
"""The probe that writes keys directly to etcd, bypassing the apiservers."""

WRITES = (*API_WRITES, ETCD_WRITE)

EDGE = "edge"
"""The probe that requests an application by hostname from the load balancers. Its suffix is the application's name."""

INGRESS = "ingress"
"""The probe that requests the test application through an ingress controller. Its suffix is the controller's name."""

LOAD_BALANCER = "load-balancer"
"""The probe that requests the test application at the address of its Service of type LoadBalancer."""

POD_DNS, POD_SERVICE, POD_API = "pod-dns", "pod-service", "pod-api"
"""The probes from a pod: of the cluster's DNS, the test application's ClusterIP, and the `kubernetes` Service."""

URL = "url"
"""The probe of one of the inventory's URLs, from a pod. Its suffix is the URL's name."""

RELAY = "pod-relay"
"""The probe of the route from this machine to that pod. It is in no report."""

IPV6 = "ipv6"
"""The suffix of a probe that this machine sends over IPv6."""


def probe_name(kind: str, place: str) -> str:
    """Return a probe's name: `KIND.PLACE`, or only `KIND` if `place` is empty (sent from this machine)."""
    return f"{kind}.{place}" if place else kind


def kind_of(name: str) -> str:
    """Return a probe's name without its location suffix: `api-new` for `api-new.w1`."""
    return name.partition(".")[0]


def is_from_pod(name: str) -> bool:
    """Whether a probe's requests come from a pod."""
    return kind_of(name) in (POD_DNS, POD_SERVICE, POD_API, URL)
