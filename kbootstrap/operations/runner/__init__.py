"""Run an operation: its hosts, lock, preconditions, stages and record."""
