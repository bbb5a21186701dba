"""Replace or permanently remove hosts, with their etcd members and nodes, in a safe order."""
