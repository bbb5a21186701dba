"""Responses of the Kubernetes API, as facts get them and as a host prints them."""

import gzip
import json
import re

from kbootstrap.kube.requests import ApiResponse
from tests.support.status.basic import NOW

NO_RESPONSE = ApiResponse(failure="Connection refused", at=NOW)


def ok(body):
    return ApiResponse(200, body, at=NOW)


def listing(*items, kind=""):
    return ok({"kind": f"{kind}List", "metadata": {}, "items": [*items]})


def failed(status, message="", **more):
    return ApiResponse(status, {"kind": "Status", "code": status, "message": message, **more}, at=NOW)


def printed(*responses):
    """Return the output of `request_script` for these responses."""
    text = ""
    for number, one in enumerate(responses):
        body, exit_code = json.dumps(one.body) if one.body else one.text, 0 if one.status else 7
        text += f"{body}\n\x1e{number} {one.status} {exit_code} {one.failure}\n"
    return b"%d\n" % NOW.timestamp() + gzip.compress(text.encode(), mtime=0)


def request_for(path):
    """Return the pattern of a script in which `send` requests a path, for `FakeConnection.expect`."""
    return re.compile(rf".*{re.escape(path)}[?&]pretty=0.*", re.DOTALL)
