"""Single Kubernetes objects in a backup: look at them, compare them with the cluster, and restore them."""
