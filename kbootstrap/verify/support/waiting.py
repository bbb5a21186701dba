"""The poll interval and the timeouts with which the suites wait for the cluster to converge."""

INTERVAL = 0.2
POLICIES_SECONDS = 20.0
"""Timeout for NetworkPolicies to apply to a new pod, before the inventory's timeout scale; it takes a second."""
ELECTION_SECONDS = 20.0
"""Timeout for a controller-manager or scheduler failover, before the inventory's scale; it takes 16.4 s at most."""
