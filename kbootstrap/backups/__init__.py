"""Backups: take, list, verify, prune, open, rehearse and restore them."""
