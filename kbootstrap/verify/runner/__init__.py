"""Runs the suites in pytest sessions, in worker processes that share the SSH connections."""
