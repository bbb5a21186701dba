"""Compare the files of scheduled defragmentation with a golden file."""

from pathlib import Path

from kbootstrap.components.etcd import defrag
from tests.support.golden import contexts
from tests.support.golden.text import host_text

FILE = Path(__file__).parent / "defrag/cp2.txt"
CLUSTER = contexts.cluster(contexts.TOPOLOGIES["local"].hosts, {"etcd": {"defrag": {"schedule": "30 3 * * 0"}}})


def test_etcd_host_matches_its_golden_file(update_golden: bool) -> None:
    found = host_text([("etcd-defrag", defrag.scheduled_defrag(contexts.ctx(CLUSTER, "cp2")))])
    if update_golden:
        FILE.parent.mkdir(exist_ok=True)
        FILE.write_text(found)
    assert found == FILE.read_text()
