"""A proxy through which lab hosts get updates."""

from http.server import SimpleHTTPRequestHandler


class Proxy(SimpleHTTPRequestHandler):
    """An HTTP proxy that answers every request from a directory."""

    def translate_path(self, path: str) -> str:
        return super().translate_path("/" + path.split("/", 3)[-1])

    def log_message(self, *_arguments: object) -> None:
        pass
