"""The job `etcd-backup`: snapshots of etcd with the cluster's keys, its recorded changes, and their copies."""
