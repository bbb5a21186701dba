"""`kube-endpoint`: selects the apiservers for a host's proxy and for the `kubernetes` Service."""
