"""Lab hosts as systemd containers on this machine: fast, and sufficient for Kubernetes."""
