"""Debian packages for hosts without package sources."""
