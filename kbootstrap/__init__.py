"""kbootstrap: install and operate highly available Kubernetes on bare Linux hosts over SSH."""

__version__ = "0.9.0"
