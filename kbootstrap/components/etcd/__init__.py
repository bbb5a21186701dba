"""etcd as a cluster: its members, joins and moves, alarms, defragmentation and backups."""
