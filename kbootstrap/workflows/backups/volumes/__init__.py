"""Restores of the local-path add-on's volumes from their restic backups."""
