"""Verify backups by restoring them in a scratch environment."""
