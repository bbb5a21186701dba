"""A user's Alertmanager configuration: what is rejected, and what reaches the cluster."""

import json
from base64 import b64decode
from dataclasses import replace

import pytest

from kbootstrap.components.cluster.additions import inventory_objects
from kbootstrap.errors import InvalidInput
from kbootstrap.masking.data import mask_data
from kbootstrap.model.proxy_config import ProxyConfig
from kbootstrap.planning.artifacts import addon_secrets, read_inventory_files
from tests.support.golden.contexts import ctx
from tests.support.inventories import BASE, InventoryLoader

CONFIG = """\
route: {receiver: chat, routes: [{matchers: [alertname=Watchdog], receiver: nobody}]}
receivers: [{name: nobody}, {name: chat, slack_configs: [{api_url_file: /secrets/chat}]}]
"""
SETTINGS = "alertmanager: am.yml, secrets: {chat: {file: chat.url}}"


def inventory(loader: InventoryLoader, config: str | bytes = CONFIG, settings: str = SETTINGS) -> str:
    (loader.directory / "am.yml").write_bytes(config.encode() if isinstance(config, str) else config)
    (loader.directory / "chat.url").touch(0o600)
    (loader.directory / "chat.url").write_bytes(b"\xef\xbb\xbfhttps://chat.test/t0ken\r\n")
    return f"{BASE}addons: {{local-path: {{}}, monitoring: {{{settings}}}}}\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_the_file_is_passed_on_and_secrets_are_only_in_secrets(loader: InventoryLoader, encoding: str) -> None:
    config = CONFIG.replace("\n", "\r\n").encode(encoding)
    cluster = loader.load(inventory(loader, config))
    assert loader.notes == []
    proxy = ProxyConfig("http://ada:t0ken@proxy.test", None, ())
    first = ctx(cluster, cluster.control_planes[0].name)
    *_, step = inventory_objects(
        replace(first, files=read_inventory_files(cluster), secrets=addon_secrets(cluster), http_proxy=proxy)
    )
    secrets = {item["metadata"]["name"]: item for item in step.entries["monitoring"] if item["kind"] == "Secret"}
    assert b64decode(secrets["alertmanager"]["data"]["alertmanager.yml"]) == config
    assert b64decode(secrets["alertmanager-secrets"]["data"]["chat"]) == b"https://chat.test/t0ken"
    assert secrets["proxy"]["stringData"] == {"http_proxy": "http://ada:t0ken@proxy.test"}
    assert "t0ken" not in json.dumps(mask_data(step.entries["monitoring"]))


def test_a_webhook_is_only_in_a_secret(loader: InventoryLoader) -> None:
    cluster = loader.load(inventory(loader, settings="webhook: 'https://chat.test/t0ken'"))
    *_, step = inventory_objects(ctx(cluster, cluster.control_planes[0].name))
    assert "t0ken" not in json.dumps(mask_data(step.entries["monitoring"]))


@pytest.mark.parametrize(
    ("config", "settings", "message"),
    [
        ("", SETTINGS, "needs `route` with a `receiver`"),
        ("route: [t0ken\nreceivers", SETTINGS, "not valid YAML at line"),
        (CONFIG.replace("receiver: nobody", "receiver: nobdy"), SETTINGS, "the undefined receiver 'nobdy'"),
        (CONFIG.replace("/secrets/chat", "/secrets/slack"), SETTINGS, "api_url_file names a file that"),
        (CONFIG, SETTINGS.replace("am.yml", "none.yml"), "No such file"),
        (CONFIG, f"{SETTINGS}, webhook: 'http://a.test'", "this key replaces webhook"),
        (CONFIG, "secrets: {chat: {file: chat.url}}", "this key needs alertmanager"),
        (CONFIG, "alertmanager: am.yml, secrets: {chat: t0ken}", "does not belong in an inventory"),
        (CONFIG, "alertmanager: am.yml, secrets: {../chat: {file: chat.url}}", "is not a file name"),
    ],
)
def test_refused(loader: InventoryLoader, config: str, settings: str, message: str) -> None:
    assert message in loader.problems(inventory(loader, config, settings))[0].message


def test_warnings(loader: InventoryLoader) -> None:
    text = inventory(loader, CONFIG.replace("Watchdog", "Other"), "alertmanager: am.yml, secrets: {chat: {env: UNSET}}")
    cluster = loader.load(f"{text}proxy: {{http: 'http://proxy.test:3128'}}\n")
    for words in ("no route matches the alert Watchdog", "do not use the inventory's proxy", "UNSET is not set"):
        assert words in str(loader.notes)
    with pytest.raises(InvalidInput, match=r"addons.monitoring.secrets.chat should be in \$UNSET"):
        addon_secrets(cluster)
