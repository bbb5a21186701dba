"""`rotate`: replace the cluster's CAs and keys while it serves."""
