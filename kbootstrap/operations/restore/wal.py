"""The end of an etcd member's write-ahead log (WAL), and the record that commits all of its entries. Pure functions.

A follower learns that an entry is committed only after the leader has acknowledged it to the client, and etcd's
`--force-new-cluster` discards the entries that are not known to be committed (server/etcdserver/bootstrap.go). A member
that wins an election commits its whole log instead, and so does a recovery.

The format is that of etcd 3.5 to 3.7 (server/storage/wal): frames of an 8-byte length, a protobuf record, and padding.
"""

from contextlib import suppress
from dataclasses import dataclass

from kbootstrap.backups.archives.protobuf import encode, field, integers

_METADATA, _ENTRY, _STATE, _SNAPSHOT = 1, 2, 3, 5
"""Record types."""
_ALIGNMENT = 8
_LENGTH_BYTES = 7
"""The eighth byte of a frame has the length of the padding."""
_CASTAGNOLI = 0x82F63B78


@dataclass(slots=True)
class LogEnd:
    """What the last file of a WAL says about its member. Values that could not be read are 0."""

    file: str = ""
    member: int = 0
    cluster: int = 0
    term: int = 0
    index: int = 0
    """With `term`, the position of the last entry. Raft elects the member with the greatest such pair."""
    offset: int = 0
    """Where the next record belongs in the file."""
    commit_record: bytes = b""
    """The frame that commits every entry; empty if they are committed already, or the file is damaged."""


def read_log_end(name: str, content: bytes) -> LogEnd:
    """Read the last file of a WAL up to its end or its first malformed record. etcd verifies the checksums later."""
    end = LogEnd(name)
    current_term = vote = commit = crc = 0
    with suppress(ValueError):
        end.index = int(name.removesuffix(".wal").partition("-")[2], 16) - 1  # it is named after its first entry
        while length := int.from_bytes(content[end.offset : end.offset + _LENGTH_BYTES], "little"):
            record = content[end.offset + _ALIGNMENT : end.offset + _ALIGNMENT + length]
            if len(record) < length:
                return end
            (kind, crc), data = integers(record, 1, 2), field(record, 3)
            if kind == _METADATA:
                end.member, end.cluster = integers(data, 1, 2)
            elif kind == _ENTRY:
                end.term, end.index = integers(data, 2, 3)
            elif kind == _STATE:
                current_term, vote, commit = integers(data, 1, 2, 3)
                end.term = end.term or current_term
            elif kind == _SNAPSHOT and integers(data, 1)[0] > end.index:  # sent by the leader
                end.index, end.term = integers(data, 1, 2)
            end.offset += _ALIGNMENT + length + -length % _ALIGNMENT
        if commit < end.index:
            state = encode(max(current_term, end.term), vote, end.index)
            end.commit_record = _frame(encode(_STATE, _crc32c(crc, state), state))
    return end


def _frame(record: bytes) -> bytes:
    padding = -len(record) % _ALIGNMENT
    return len(record).to_bytes(_LENGTH_BYTES, "little") + bytes([padding and 0x80 | padding]) + record + bytes(padding)


def _crc32c(previous: int, data: bytes) -> int:
    """Continue a CRC-32C: the checksum of a record covers all records before it."""
    crc = previous ^ 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (_CASTAGNOLI if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF
