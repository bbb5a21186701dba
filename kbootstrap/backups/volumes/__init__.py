"""The restic backups of the local-path add-on's volumes: runs, checks, pruning and restores."""
