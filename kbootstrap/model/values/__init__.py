"""Validated value types that the sections of an inventory are built from."""
