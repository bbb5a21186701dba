"""`adopt`: take over a kubeadm cluster in place."""
