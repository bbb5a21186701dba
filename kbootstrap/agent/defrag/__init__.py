"""The job `etcd-defrag`: defragments the host's etcd member. See docs/how-to/maintenance.md."""
