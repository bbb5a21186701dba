"""`backup`: run the backup script on etcd hosts and list the existing backups."""
