"""Read the state of a cluster, even of a broken one."""
