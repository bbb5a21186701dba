"""What the backups of etcd and of volumes share, with each other and with the control machine. It is not a job."""
