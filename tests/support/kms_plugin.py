"""A KMS v2 plugin for tests, with just enough of gRPC and HTTP/2. It protects nothing.

Request headers are not decoded: the fields of the message tell Status, Encrypt and Decrypt apart.
"""

import socket
import socketserver
import struct
import threading
from contextlib import suppress
from pathlib import Path

from kbootstrap.backups.archives.protobuf import encode, field

DATA, HEADERS, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 4, 6, 8
ACK = END_STREAM = 1
END_HEADERS = 4
PREFACE_BYTES, FRAME_HEADER_BYTES, GRPC_HEADER_BYTES = 24, 9, 5


class Plugin(socketserver.ThreadingUnixStreamServer):
    """Encrypts with the last of `keys`, and decrypts with all. With `error`, requests fail with that gRPC status."""

    daemon_threads = True

    def __init__(self, path: Path | str, *keys: str) -> None:
        self.path, self.keys, self.healthz, self.error = str(path), list(keys or ("first",)), "ok", 0
        self.clients: list[socket.socket] = []
        with suppress(FileNotFoundError):
            Path(path).unlink()
        super().__init__("\0" + self.path[2:] if self.path.startswith("/@") else self.path, _Connection)
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def server_close(self) -> None:
        """End as a killed process does, which leaves its socket behind."""
        self.shutdown()
        self.socket.close()
        for client in self.clients:
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def respond(self, request: bytes) -> bytes | None:
        if not request:
            return encode(b"v2", self.healthz.encode(), self.keys[-1].encode())
        if key := field(request, 3):
            return encode(field(request, 1)[::-1]) if key.decode() in self.keys else None
        return encode(field(request, 1)[::-1], self.keys[-1].encode())


class _Connection(socketserver.StreamRequestHandler):
    server: Plugin

    def handle(self) -> None:
        self.server.clients.append(self.request)
        bodies: dict[int, bytes] = {}
        with suppress(OSError):
            self.rfile.read(PREFACE_BYTES)
            self._send(SETTINGS, 0, 0)
            while len(header := self.rfile.read(FRAME_HEADER_BYTES)) == FRAME_HEADER_BYTES:
                length, kind, flags, stream = struct.unpack(">IBBI", b"\0" + header)
                payload = self.rfile.read(length)
                if kind in (SETTINGS, PING) and not flags & ACK:
                    self._send(kind, ACK, 0, payload * (kind == PING))
                elif kind == DATA:
                    bodies[stream] = bodies.get(stream, b"") + payload
                    self._send(WINDOW_UPDATE, 0, 0, struct.pack(">I", length or 1))
                    if flags & END_STREAM:
                        self._respond(stream, bodies.pop(stream)[GRPC_HEADER_BYTES:])

    def _respond(self, stream: int, request: bytes) -> None:
        self._send(HEADERS, END_HEADERS, stream, _headers({":status": "200", "content-type": "application/grpc"}))
        if self.server.error or (message := self.server.respond(request)) is None:
            trailers = {"grpc-status": str(self.server.error or 2), "grpc-message": "no%20such%20key"}
        else:
            self._send(DATA, 0, stream, struct.pack(">BI", 0, len(message)) + message)
            trailers = {"grpc-status": "0"}
        self._send(HEADERS, END_HEADERS | END_STREAM, stream, _headers(trailers))

    def _send(self, kind: int, flags: int, stream: int, payload: bytes = b"") -> None:
        self.wfile.write(struct.pack(">IBBI", len(payload), kind, flags, stream)[1:] + payload)


def _headers(values: dict[str, str]) -> bytes:
    """Encode headers as HPACK literals."""
    return "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in values.items()).encode()
