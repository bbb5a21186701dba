"""Turns playbooks into plans and applies them to hosts. Independent of Kubernetes."""
