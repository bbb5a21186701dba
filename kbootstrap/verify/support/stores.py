"""Access to the stores of metrics and logs through the API's proxy."""

import base64
from dataclasses import replace

from kbootstrap.components import store_auth
from kbootstrap.verify.support.kube import Kube


def with_credential(api: Kube, addon: str) -> Kube:
    """Return a copy of the client that sends the token in the add-on's Secret, as a user's Grafana would."""
    data = api.get(f"/api/v1/namespaces/{addon}/secrets/{store_auth.SECRET}")["data"]
    return replace(
        api, headers={store_auth.HEADER: store_auth.bearer(base64.b64decode(data[store_auth.SECRET_KEY]).decode())}
    )
