"""`adopt`: take over a cluster of kubeadm in place."""
