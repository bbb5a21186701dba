"""Refresh of the pods' service account tokens during a rotation of their signing key."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.tokens import PodTokens, pods_signed_by
from kbootstrap.pki.replacement import replaced_ids
from kbootstrap.pki.rotation_record import Key, RotationRecord, Stage
from kbootstrap.steps.step import Change, Paths
from kbootstrap.steps.unit import Unit


def refreshing_tokens(kubelet: Unit, tokens: PodTokens, rotation: RotationRecord) -> Unit:
    """Return the step of the kubelet's unit. Once the apiservers sign with a new key, it also replaces old tokens."""
    pair = rotation.pairs.get(Key.SERVICE_ACCOUNT)
    if pair is None or rotation.stage != Stage.SWITCH:
        return kubelet
    return _TokenRefresh(kubelet.name, kubelet.inputs, tokens=tokens, old_keys=tuple(replaced_ids(pair)))


@dataclass(frozen=True, slots=True, kw_only=True)
class _TokenRefresh(Unit):
    """A kubelet that restarts while pods have old tokens. It caches them in memory only, so it requests new ones."""

    tokens: PodTokens
    old_keys: tuple[str, ...]

    def needs(self) -> Sequence[Fact[Any]]:
        return (*Unit.needs(self), self.tokens)

    def diff(self, seen: Facts, touched: Paths) -> Change | None:
        stale = ("pods have tokens from the old key",) if pods_signed_by(seen[self.tokens], self.old_keys) else ()
        return Unit.diff(replace(self, faults=(*self.faults, *stale)), seen, touched)
