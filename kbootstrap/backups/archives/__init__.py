"""Backup files: locate, decrypt and verify them, and read the keys they contain."""
