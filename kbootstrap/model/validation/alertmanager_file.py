"""Checks of an Alertmanager configuration against the inventory. Alertmanager itself checks the rest."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

import yaml

from kbootstrap.errors import Problem
from kbootstrap.model.yaml.document import Location

SECRETS = "/secrets/"
"""The directory in Alertmanager's container with a file for each of `addons.monitoring.secrets`."""

_MAIL_PASSWORD = "/mail/password"  # noqa: S105 - a path
_EXAMPLE = "see the example in `kbootstrap manual monitoring`"


def check_alertmanager_config(
    where: Location, text: bytes, secrets: Collection[str], *, proxy: bool
) -> Iterator[Problem]:
    """Check for errors that would stop Alertmanager from starting or notifying. No message quotes a secret."""
    try:
        config = yaml.load(text, Loader=yaml.CBaseLoader)  # noqa: S506 - it creates only strings, lists and mappings
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        yield Problem.at(where, f"the file is not valid YAML{f' at line {mark.line + 1}' if mark else ''}", _EXAMPLE)
        return
    route, receivers = (config.get(key) if isinstance(config, dict) else None for key in ("route", "receivers"))
    if not (isinstance(route, dict) and route.get("receiver") and isinstance(receivers, list)):
        yield Problem.at(where, "Alertmanager needs `route` with a `receiver`, and a list of `receivers`", _EXAMPLE)
        return
    names = [str(receiver.get("name")) for receiver in receivers if isinstance(receiver, dict)]
    routing, everything = list(_scalars(route)), list(_scalars(config))
    for name in dict.fromkeys(value for key, value in routing if key == "receiver" and value not in names):
        yield Problem.at(where, f"a route names the undefined receiver {name!r}", f"receivers: {', '.join(names)}")
    available = {_MAIL_PASSWORD, *(f"{SECRETS}{name}" for name in secrets)}
    for key, path in dict.fromkeys(
        item for item in everything if item[0].endswith("_file") and item[1] not in available
    ):
        name = path.removeprefix(SECRETS) if path.startswith(SECRETS) else "NAME"
        hint = f"write {SECRETS}{name} there, and beside this key `secrets: {{{name}: {{env: VARIABLE}}}}`"
        yield Problem.at(where, f"{key} names a file that will not exist in Alertmanager's container", hint)
    if not any("Watchdog" in value for _, value in routing):
        message = f"no route matches the alert Watchdog, which always fires: {route['receiver']} will get it"
        yield Problem.at(where, message, _EXAMPLE, warning=True)
    if proxy and not any(key.startswith("proxy_") for key, _ in everything):
        hint = "global: {http_config: {proxy_from_environment: true}}"
        yield Problem.at(where, "Alertmanager's receivers do not use the inventory's proxy", hint, warning=True)


def _scalars(node: Any, key: str = "") -> Iterator[tuple[str, str]]:  # noqa: ANN401 - parsed YAML
    """Yield every scalar at any depth, with the nearest key above it."""
    if isinstance(node, Mapping):
        for inner, value in node.items():
            yield from _scalars(value, inner)
    elif isinstance(node, list):
        for value in node:
            yield from _scalars(value, key)
    else:
        yield key, node
