"""The effect of `kube_apiserver.kms` on an EncryptionConfiguration.

It applies to Secrets, and to the resources that have the same providers. A former plugin stays, to decrypt.
"""

import base64
from collections.abc import Callable
from dataclasses import replace

from kbootstrap.errors import PkiUnusable
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.kms import Kms, KmsSetting
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.derived import derive_secret
from kbootstrap.pki.encryption import SECRETS, Encryption, Provider, Providers, secretbox


def configured_encryption(pki: Pki, cluster: Cluster) -> Encryption:
    """Return the cluster's configuration with the provider that the inventory asks for first. Raises PkiUnusable."""
    apiserver = cluster.settings.kube_apiserver
    config, setting = pki.encryption.with_encryption(encrypt=apiserver.encryption != "none"), apiserver.kms
    providers = config.providers(SECRETS)
    if isinstance(setting, Kms):
        return _with_writer(with_endpoint(config, setting), _provider(setting))
    if setting is None or not providers[0].kms:
        return config
    # A file that was written by hand may have no key. A derived one is the same on all hosts and in all plans.
    derived = secretbox(base64.b64encode(derive_secret(pki, "encryption")).decode())
    return _with_writer(config, next((provider for provider in providers if provider.secret), derived))


def with_endpoint(config: Encryption, setting: KmsSetting) -> Encryption:
    """Return `config` with the inventory's endpoint and timeout for the plugin of that name. Raises PkiUnusable."""
    if not isinstance(setting, Kms):
        return config
    plugin = _provider(setting)
    known = next((provider for provider in config.plugins if provider == plugin), plugin)
    if known.api_version != plugin.api_version:
        raise PkiUnusable(
            f"the cluster has a KMS {known.api_version} provider named {plugin.name}, whose Secrets v2 cannot read",
            hint="choose another name in kube_apiserver.kms: the former provider then stays, to decrypt",
        )
    if {"timeout": Kms.model_fields["timeout"].default, **known.kms} == plugin.kms:
        return config
    return _mapped(
        config, lambda providers: tuple(plugin if provider == plugin else provider for provider in providers)
    )


def former_plugins(config: Encryption, setting: KmsSetting) -> Providers:
    """Return the plugins that only decrypt Secrets, and that the inventory no longer asks for."""
    wanted = _provider(setting) if isinstance(setting, Kms) else None
    return tuple(
        provider
        for provider in config.providers(SECRETS)[1:]
        if provider.kms and provider != wanted and setting is not None
    )


def without_plugins(config: Encryption, plugins: Providers) -> Encryption:
    """Return `config` without these plugins, except where they encrypt."""
    if not plugins:
        return config
    return _mapped(
        config, lambda providers: (providers[0], *(provider for provider in providers[1:] if provider not in plugins))
    )


def for_reading(pki: Pki, setting: KmsSetting) -> Pki:
    """Return the keys for a temporary apiserver: the plugin may have moved since the backup."""
    return replace(pki, encryption=with_endpoint(pki.encryption, setting))


def _provider(setting: Kms) -> Provider:
    return Provider("kms", setting.name, kms=setting.model_dump())


def _with_writer(config: Encryption, writer: Provider) -> Encryption:
    now = config.providers(SECRETS)
    if now[0] == writer:
        return config
    wanted = (writer, *(provider for provider in now if provider != writer))
    return _mapped(config, lambda providers: wanted if providers == now else providers)


def _mapped(config: Encryption, change: Callable[[Providers], Providers]) -> Encryption:
    return Encryption({resource: change(providers) for resource, providers in config.rules.items()})
