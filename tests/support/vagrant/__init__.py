"""Vagrant's machines."""
