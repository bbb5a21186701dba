"""Whether hosts can form a cluster, and whether a cluster works."""
