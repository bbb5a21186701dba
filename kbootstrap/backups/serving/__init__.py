"""Serve a backup from a temporary etcd and apiserver."""
