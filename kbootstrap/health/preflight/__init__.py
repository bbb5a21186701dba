"""Preflight checks: whether hosts can form, or remain in, a cluster."""
