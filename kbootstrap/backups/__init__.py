"""Read backups: list, open, serve and rehearse them."""
