"""The work of single commands, built on `workflows` and `backups`."""
