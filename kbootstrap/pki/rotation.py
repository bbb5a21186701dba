"""Merging of the hosts' EncryptionConfigurations, and the safe order in which apiservers adopt a new key.

Only a rotation drops a key, and no apiserver starts to encrypt with a key before all others can decrypt with it.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from functools import reduce

from kbootstrap.pki.encryption import IDENTITY, Encryption, Provider, Providers, parse_encryption
from kbootstrap.pki.rotation_record import RotationRecord, Stage


def parse_valid(files: Mapping[str, bytes]) -> dict[str, Encryption]:
    """Parse each host's EncryptionConfiguration file, skipping missing or damaged ones."""
    configs = {}
    for host in sorted(files):
        with suppress(ValueError):
            configs[host] = parse_encryption(files[host])
    return configs


def merge_configs(files: Sequence[Encryption], running: Sequence[Encryption] = ()) -> Encryption:
    """Merge every key of `files`, and each key that a running apiserver encrypts with, into an EncryptionConfiguration.

    The key order comes from a file that has all keys, since that is the one that was edited; else from the majority.
    """
    rules = {}
    for resource in _resources((*files, *running)):
        lists = [config.providers(resource) for config in files]
        writers = [config.providers(resource)[0] for config in running]
        keys = {provider for providers in lists for provider in providers} - {IDENTITY}
        votes = Counter([*(providers[0] for providers in lists), *writers])
        complete = [providers for providers in lists if keys.issubset(providers)]
        leader = max(complete or lists, key=lambda providers: (votes[providers[0]], lists.count(providers)))
        rules[resource] = _add_missing(leader, (*(provider for providers in lists for provider in providers), *writers))
    sources = Counter(
        config.source for config in files if all(config.providers(name) == rules[name] for name in rules)
    ).most_common(1)
    return parse_encryption(sources[0][0]) if sources and sources[0][0] else Encryption(rules)


def add_readers(config: Encryption, other: Encryption) -> Encryption:
    """Return `config` with the providers of `other` added, so that it can decrypt everything that `other` can."""
    resources = _resources((config, other))
    rules = {name: _add_missing(config.providers(name), other.providers(name)) for name in resources}
    return config if config.with_rules(rules) is config else Encryption(rules)


def first_stage(wanted: Encryption, host: str, loaded: Mapping[str, Encryption | None]) -> Encryption:
    """Return the EncryptionConfiguration that the apiserver on `host` can safely restart with now.

    The result has all keys of `wanted`, but a new key is used only to decrypt until the other apiservers have it.
    `loaded` is the configuration that each apiserver runs with; None for an unreachable host.
    """
    others = [config for name, config in loaded.items() if name != host]
    current = loaded.get(host) or next((config for config in others if config), None)
    if current is None:
        return wanted
    rules = {}
    for resource, providers in wanted.rules.items():
        known = all(config and providers[0] in config.providers(resource) for config in others)
        writer = providers[0] if known else current.providers(resource)[0]
        rules[resource] = tuple(dict.fromkeys((writer, *providers)))
    return wanted if rules == wanted.rules else Encryption(rules)


def with_new_key(config: Encryption, key: Provider, stage: Stage) -> Encryption:
    """Return `config` at a stage of the rotation to `key`, which replaces all keys in the file.

    A resource that a KMS plugin encrypts, or that is not encrypted, stays so.
    """
    rules = {}
    for resource, providers in config.rules.items():
        if not any(provider.secret for provider in providers):
            continue
        writer = key if providers[0].secret and stage != Stage.TRUST else providers[0]
        kept = (provider for provider in providers if not (provider.secret and stage == Stage.DROP))
        rules[resource] = tuple(dict.fromkeys((writer, key, *kept)))
    return config.with_rules(rules)


def with_retired_keys(config: Encryption, rotation: RotationRecord, since: datetime) -> Encryption:
    """Return `config` with the keys that were dropped after `since`, so that it decrypts a backup of that time."""
    needed = (parse_encryption(retired.config) for retired in rotation.retired_encryption if retired.until > since)
    return reduce(add_readers, needed, config)


def exclusive_keys(config: Encryption, others: Sequence[Encryption]) -> list[Provider]:
    """Return the encryption keys that are in `config` but in none of `others`."""
    elsewhere = {provider for other in others for providers in other.rules.values() for provider in providers}
    own = dict.fromkeys(provider for providers in config.rules.values() for provider in providers)
    return [provider for provider in own if provider not in elsewhere and provider != IDENTITY]


def _resources(configs: Iterable[Encryption]) -> list[str]:
    return list(dict.fromkeys(resource for config in configs for resource in config.rules))


def _add_missing(providers: Providers, more: Iterable[Provider]) -> Providers:
    """Return `providers` plus those of `more` that it lacks, added at the end but before a trailing `identity`."""
    missing = tuple(dict.fromkeys(provider for provider in more if provider not in providers))
    at = len(providers) - (len(providers) > 1 and providers[-1] == IDENTITY)
    return (*providers[:at], *missing, *providers[at:])
