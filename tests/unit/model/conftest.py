from pathlib import Path

import pytest

from tests.support.inventories import InventoryLoader


@pytest.fixture
def loader(tmp_path: Path) -> InventoryLoader:
    return InventoryLoader(tmp_path)
