from collections.abc import Iterator
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import Origin
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache
from tests.support.artifacts.publisher import Publisher, publishing


@pytest.fixture
def cache(tmp_path: Path) -> Cache:
    return Cache(tmp_path / "cache")


@pytest.fixture
def publisher() -> Iterator[Publisher]:
    with publishing() as opened:
        yield opened


@pytest.fixture
def settings(publisher: Publisher) -> SourceSettings:
    return SourceSettings(
        origin=Origin.RELEASE,
        mirror=publisher.address,
        stall_timeout=20.0,
        download_deadline=60.0,
        retry_pause=0.0,
    )
