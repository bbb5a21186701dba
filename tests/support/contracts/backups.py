"""A cluster with backup targets."""

from collections import defaultdict
from contextlib import suppress
from pathlib import Path

import pytest

from kbootstrap.components.etcd.backup import rclone_config, target_configs
from kbootstrap.model.sections.backup import Backup
from tests.support.backup_world import World, make_world
from tests.support.contracts.cached import program
from tests.support.contracts.seaweed import SECRET

RECIPIENT = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"


def backed_up(directory: Path, target: dict[str, object], **others: dict[str, object]) -> World:
    """A host with the real rclone, and this target as `vault`."""
    world = make_world(directory)
    (directory / "bin/rclone").unlink()
    with suppress(pytest.skip.Exception):  # the hosts' version, if it is cached
        (directory / "bin/rclone").symlink_to(program("rclone"))
    section = Backup.model_validate({"recipients": [RECIPIENT], "targets": {"vault": target, **others}})
    targets = target_configs(section, "demo", directory / "rclone.conf", directory / "known", 60)
    known = {name: directory / "known" / name for name in targets if targets[name]["server"]}
    (directory / "rclone.conf").write_bytes(rclone_config(section, defaultdict(SECRET.encode), known))
    return world.configure(targets=targets)
