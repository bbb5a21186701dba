"""A cluster with changed settings for its hosts."""

import dataclasses

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.settings import Settings
from tests.support.golden.contexts import TOPOLOGIES

VIP = TOPOLOGIES["vip"]


def with_settings(of: Cluster, settings: dict[str, object]) -> Cluster:
    return dataclasses.replace(of, settings=Settings.model_validate(settings))
