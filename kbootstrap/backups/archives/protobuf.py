"""Read single fields of a protobuf message, and write a simple message, without its schema."""

from collections.abc import Iterator
from io import BytesIO

_VARINT, _DELIMITED = 0, 2
_FIXED_BYTES = {1: 8, 5: 4}
"""The size of fixed-width values, by wire type."""
_MAGIC = b"k8s\0"
"""Precedes the protobuf of a stored object."""
_RAW = 2
"""The field of the envelope that has the object (k8s.io/apimachinery/pkg/runtime, generated.proto)."""


def stored_field(value: bytes, *path: int) -> bytes:
    """Return a field of a Kubernetes object as etcd stores it. Raises ValueError unless that is plain protobuf."""
    if not value.startswith(_MAGIC):
        raise ValueError("the objects in the backup are encrypted, or not stored as protobuf")
    return field(value.removeprefix(_MAGIC), _RAW, *path)


def field(message: bytes, *path: int) -> bytes:
    """Return the bytes of a protobuf field, given its nested field numbers; empty if absent. Raises ValueError."""
    for number in path:
        values = (
            value for field_number, value in _fields(message) if field_number == number and isinstance(value, bytes)
        )
        message = next(values, b"")
    return message


def integers(message: bytes, *numbers: int) -> list[int]:
    """Return the values of a protobuf message's integer fields; 0 for an absent one. Raises ValueError."""
    values = {number: value for number, value in _fields(message) if isinstance(value, int)}
    return [values.get(number, 0) for number in numbers]


def encode(*values: int | bytes) -> bytes:
    """Return the protobuf message that has these values in its fields 1, 2, 3 and so on."""
    return b"".join(
        _to_varint(number * 8 + _VARINT) + _to_varint(value)
        if isinstance(value, int)
        else _to_varint(number * 8 + _DELIMITED) + _to_varint(len(value)) + value
        for number, value in enumerate(values, 1)
    )


def _fields(message: bytes) -> Iterator[tuple[int, int | bytes]]:
    stream = BytesIO(message)
    while stream.tell() < len(message):
        number, wire_type = divmod(_varint(stream), 8)
        if wire_type == _VARINT:
            yield number, _varint(stream)
        elif wire_type == _DELIMITED:
            yield number, stream.read(min(_varint(stream), len(message)))
        elif wire_type in _FIXED_BYTES:
            stream.read(_FIXED_BYTES[wire_type])
        else:
            raise ValueError(f"unknown protobuf wire type {wire_type}")


def _to_varint(value: int) -> bytes:
    rest, low = divmod(value, 0x80)
    return bytes([low | 0x80]) + _to_varint(rest) if rest else bytes([low])


def _varint(stream: BytesIO) -> int:
    value = shift = 0
    while byte := stream.read(1):
        value |= (byte[0] & 0x7F) << shift
        if not byte[0] & 0x80:
            return value
        shift += 7
    raise ValueError("truncated protobuf message")
