"""The sections of an inventory, as pydantic models."""
