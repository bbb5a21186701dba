"""Kubernetes objects from users' manifests, and the images that they reference."""
