"""`backup run`, `verify`, `prune` and `schedule`."""
