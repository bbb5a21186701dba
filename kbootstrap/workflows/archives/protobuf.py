"""Read single fields of a protobuf message without its schema."""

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
        message = _find(message, number)
    return message


def _find(message: bytes, number: int) -> bytes:
    stream = BytesIO(message)
    while stream.tell() < len(message):
        found, wire_type = divmod(_varint(stream), 8)
        if wire_type == _VARINT:
            _varint(stream)
        elif wire_type == _DELIMITED:
            value = stream.read(_varint(stream))
            if found == number:
                return value
        elif wire_type in _FIXED_BYTES:
            stream.read(_FIXED_BYTES[wire_type])
        else:
            raise ValueError(f"unknown protobuf wire type {wire_type}")
    return b""


def _varint(stream: BytesIO) -> int:
    value = shift = 0
    while byte := stream.read(1):
        value |= (byte[0] & 0x7F) << shift
        if not byte[0] & 0x80:
            return value
        shift += 7
    raise ValueError("truncated protobuf message")
