"""Recognize another tool's file that was passed as an inventory."""

import re
import shlex
from pathlib import Path

from kbootstrap.errors import InvalidInput
from kbootstrap.model.versions import API_VERSION

_DISCOVER = "for a running cluster: `kbootstrap inventory discover USER@HOST`; for a new one: `kbootstrap init`"
_FORMATS = (
    (r"^apiVersion: *\W?kubeadm\.k8s\.io/", "a kubeadm configuration", _DISCOVER),
    (r"^kind: *\W?Config\b|^current-context:", "a kubeconfig", _DISCOVER),
    (
        r"\A(?:[ \t]*(?:[#;].*)?\n)*\[[\w:-]+\][ \t]*$|^all:|\bansible_(?:ssh_)?(?:host|user)\b",
        "an Ansible inventory",
        "convert it: `kbootstrap inventory import {file}`",
    ),
)


def reject_other_format(text: str, path: Path) -> None:
    """Raise InvalidInput, with the command that makes an inventory instead, if `text` is another tool's file."""
    for pattern, name, hint in _FORMATS if API_VERSION not in text else ():
        if re.search(pattern, text, re.MULTILINE):
            raise InvalidInput(
                f"{path} is {name}, not a kbootstrap inventory", hint=hint.format(file=shlex.quote(str(path)))
            )
