"""Verifies that a cluster matches its inventory: testinfra suites on the hosts, and live checks."""
