"""The disk space that the registry leaves to etcd, and to the kubelet, which evicts pods when it runs low."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from math import ceil
from typing import Literal

from kbootstrap.model.values.fields import InvalidValue
from kbootstrap.model.values.quantities import parse_quantity

_DEFAULT_PERCENT = 10
"""The kubelet's default for `nodefs.available`. A lower percentage would leave too little for etcd on a small disk."""


@dataclass(frozen=True, slots=True)
class DiskReserve:
    """Limits above the kubelet's eviction threshold. A percentage is the available share of the file system's size."""

    eviction: int
    unit: Literal["%", "GB"]

    @property
    def for_pushes(self) -> int:
        """The available space below which a host refuses pushes."""
        return self.eviction + 5

    @property
    def for_replication(self) -> int:
        """The available space below which it stops replicating. It is less, so that accepted images still arrive."""
        return self.eviction + 3


def disk_reserve(kubelet_config: Mapping[str, object]) -> DiskReserve:
    """Return the reserve on a host with this KubeletConfiguration."""
    thresholds = kubelet_config.get("evictionHard")
    threshold = str(thresholds.get("nodefs.available", "")) if isinstance(thresholds, Mapping) else ""
    with suppress(InvalidValue):
        amount = parse_quantity(threshold.removesuffix("%"))
        if not threshold.endswith("%"):
            return DiskReserve(ceil(amount / 10**9), "GB")
        if _DEFAULT_PERCENT < amount < 100:  # 100% turns the signal off
            return DiskReserve(ceil(amount), "%")
    return DiskReserve(_DEFAULT_PERCENT, "%")
