"""Facts that a control-plane host reads from the Kubernetes API."""
