"""Blocking HTTPS requests to Kubernetes."""

from __future__ import annotations

import re
import ssl
import time
from base64 import b64decode
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from tempfile import TemporaryFile

from kbootstrap.agent.files import Json, parse_object
from kbootstrap.agent.system import Failure, read
from kbootstrap.agent.tls import Tls


def request(server: str, path: str, context: ssl.SSLContext, timeout: float) -> tuple[HTTPResponse, bytes]:
    """Send a GET request to `HOST:PORT`, and return the response and its body. Raises Failure."""
    connection, deadline = HTTPSConnection(server, timeout=timeout, context=context), time.monotonic() + timeout
    try:
        connection.request("GET", path, headers={"Accept": "application/json"})
        response, pieces = connection.getresponse(), []
        while piece := response.read1(2**16):
            pieces.append(piece)
            if time.monotonic() > deadline:
                raise TimeoutError("timed out")
    except (OSError, HTTPException) as error:
        raise Failure(f"{server}: {error}") from error
    finally:
        connection.close()
    return response, b"".join(pieces)


def list_objects(server: str, path: str, context: ssl.SSLContext, timeout: float) -> list[Json]:
    """Return the items of a list. Raises Failure for any other response."""
    response, body = request(server, path, context, timeout)
    document = parse_object(body)
    if response.status != 200 or "items" not in document:
        raise Failure(document.get("message") or f"{server} responds with status {response.status}, and no list")
    return document["items"] or []


def kubeconfig_field(text: str, name: str) -> str:
    """Return a value of a kubeconfig that has one context; empty if it is missing."""
    match = re.search(rf'^ *{name}: "?([^"\s]+)', text, re.MULTILINE)
    return match[1] if match else ""


def load_kubeconfig(path: str, ca: str) -> tuple[str, ssl.SSLContext]:
    """Return the server of a kubeconfig, and a context with its embedded credentials. Raises Failure."""
    text = read(path)
    try:
        with TemporaryFile(buffering=0, dir="/dev/shm") as file:  # ssl reads keys only from files
            file.writelines(b64decode(kubeconfig_field(text, f"client-{part}-data")) for part in ("certificate", "key"))
            context = Tls(ca, (f"/proc/self/fd/{file.fileno()}",)).context()
    except (OSError, ValueError) as error:
        raise Failure(f"{path} or {ca} cannot be used: {error}") from error
    return kubeconfig_field(text, "server").removeprefix("https://"), context
