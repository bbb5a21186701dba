"""The cluster's own image registry, and its replication across control-plane hosts."""
