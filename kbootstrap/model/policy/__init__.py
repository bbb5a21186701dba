"""Pure safety rules: etcd membership changes and version skew."""
