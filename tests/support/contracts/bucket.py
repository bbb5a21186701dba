"""An S3 bucket in memory that counts its requests, and whose listings can omit objects."""

from bisect import bisect_left, bisect_right
from collections import Counter
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import parse_qsl, unquote, urlsplit

PAGE = 1000


class Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def respond(self):
        url, bucket = urlsplit(self.path), self.server
        key = unquote(url.path).removeprefix("/backups").lstrip("/")
        bucket.requests[self.command if key else "LIST"] += 1
        if self.command == "PUT":
            bucket.add({key: self.rfile.read(int(self.headers["Content-Length"]))})
        body = bucket.objects.get(key) if key else bucket.page(**dict(parse_qsl(url.query)))
        if self.command == "DELETE":
            bucket.objects.pop(key, None)
            bucket.add({})
        body = b"" if self.command in ("PUT", "DELETE") else body
        self.send_response_only(404 if body is None else 200)
        self.send_header("Content-Length", len(body or b""))
        self.send_header("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
        self.end_headers()
        self.wfile.write(body if body and self.command != "HEAD" else b"")

    do_GET = do_HEAD = do_PUT = do_DELETE = respond  # noqa: N815


class Bucket(ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.objects, self.keys, self.omitted, self.requests = {}, [], set(), Counter()

    def target(self, **more):
        options = {"provider": "Other", "endpoint": f"http://127.0.0.1:{self.server_port}", "list_version": "1"}
        return {"type": "s3", "path": "backups/prod", "options": options, **more}

    def add(self, objects):
        self.objects |= objects
        self.keys = sorted(self.objects)

    def page(self, prefix="", delimiter="", marker="", **_):
        keys, entries = self.keys, []
        position = max(bisect_left(keys, prefix), bisect_right(keys, marker))
        while (has_more := position < len(keys) and keys[position].startswith(prefix)) and len(entries) < PAGE:
            key = marker = keys[position]
            if delimiter and delimiter in key[len(prefix) :]:
                directory = key[: key.index(delimiter, len(prefix)) + 1]
                entries.append(f"<CommonPrefixes><Prefix>{directory}</Prefix></CommonPrefixes>")
                marker = f"{directory}~"
            elif key not in self.omitted:
                about = f"<Size>{len(self.objects[key])}</Size><LastModified>2026-01-01T00:00:00Z</LastModified>"
                entries.append(f"<Contents><Key>{key}</Key>{about}</Contents>")
            position = bisect_right(keys, marker)
        head = f"<IsTruncated>{str(has_more).lower()}</IsTruncated><NextMarker>{marker}</NextMarker>"
        return f"<ListBucketResult>{head}{''.join(entries)}</ListBucketResult>".encode()


@contextmanager
def bucket_server():
    with Bucket() as server:
        Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield server
        server.shutdown()
