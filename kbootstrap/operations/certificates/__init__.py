"""`certs` and `kubeconfig`: check certificate expiry, renew certificates, and give users access."""
