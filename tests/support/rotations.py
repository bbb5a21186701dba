"""The stages of a rotation."""

from datetime import UTC, datetime

from kbootstrap.pki import paths
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.files import pki_files
from kbootstrap.pki.recover import PkiScan, recover_pki
from kbootstrap.pki.replacement import begin_rotation, next_stage
from kbootstrap.pki.rotation_record import Stage

NOW = datetime.now(UTC)
HOSTS = ("cp1", "cp2", "cp3")


def files(pki):
    return {file.path: file.content for file in pki_files(pki)}


def recover(*hosts):
    return recover_pki(PkiScan(dict(zip(HOSTS, hosts, strict=False))), "demo", NOW, 3650)


def stages(pki, name="all", now=NOW, supplied=None):
    """The keys before a rotation, and after each of its stages."""
    found, record = [pki], begin_rotation(pki, name, supplied or {}, "demo", now, 3650)
    for _ in Stage:
        found.append(recover({**files(found[-1]), paths.ROTATION: record.content}))
        record = next_stage(record.model_copy(update={"trusted": now}))
    return found


STAGES = BEFORE, TRUST, SWITCH, DROP, DONE = stages(create_pki("demo", NOW, 3650))
