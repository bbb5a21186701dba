"""Checks of an inventory beyond its schema, and the messages for schema errors."""
