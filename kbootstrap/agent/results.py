"""The results of health checks."""

from enum import Enum, auto
from typing import NamedTuple


class CheckOutcome(Enum):
    """What a health check has shown."""

    OK = auto()
    ERROR = auto()
    """The server responds with an error status."""
    REFUSED = auto()
    """The host is up, but refuses or closes the connection, or speaks another protocol."""
    UNTRUSTED = auto()
    """The server's certificate cannot be verified."""
    SLOW = auto()
    """The host's kernel responds, but the handshake or the response times out."""
    UNREACHED = auto()
    """Not even the host's kernel responds."""
    LATE = auto()
    """The check timed out while the agent itself was delayed, which says nothing about the server."""
    UNKNOWN = auto()
    """The agent could not make the check."""


class Result(NamedTuple):
    """The outcome of a health check, and its reason for people."""

    outcome: CheckOutcome
    reason: str = ""
