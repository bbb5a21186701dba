"""`restore`: read, check and restore backups."""
