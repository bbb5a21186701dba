"""Builds from Go modules."""
