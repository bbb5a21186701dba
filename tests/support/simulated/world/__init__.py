"""Models of what runs on hosts: systemd, etcd, Kubernetes and their clients."""
