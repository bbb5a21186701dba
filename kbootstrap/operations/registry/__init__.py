"""Maintenance of the cluster's image registry."""
