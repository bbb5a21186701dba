"""What all unit tests share."""

from tests.support.local import clock, pytest_collection_modifyitems, systemd

__all__ = ["clock", "pytest_collection_modifyitems", "systemd"]
