"""Kubernetes objects, including the Node objects."""
