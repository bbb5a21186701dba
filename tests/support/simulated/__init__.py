"""Simulated hosts, on which whole commands run in one process."""
