"""Runs the programs of a backup on a placeholder, to find out whether the unit's sandbox allows them."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from kbootstrap.agent.backup.archive import seal
from kbootstrap.agent.backup.source import Source
from kbootstrap.agent.batch import explained
from kbootstrap.agent.programs import call
from kbootstrap.agent.system import Failure

_SECONDS = 60


def self_test(source: Source) -> None:
    """Take no snapshot, contact no target, and wait for no running backup. Raises Failure or OSError."""
    config, work = source.config, source.config.path(".self-test")
    shutil.rmtree(work, ignore_errors=True)
    try:
        with explained(f"{config.directory} cannot be written"):
            (work / "backups").mkdir(parents=True)
        _back_up_placeholder(source, work)
    finally:
        shutil.rmtree(work, ignore_errors=True)


def _back_up_placeholder(source: Source, work: Path) -> None:
    config = source.config
    config.member().status()
    with explained("etcdutl cannot be run"):
        call((config.etcdutl, "snapshot", "status", "--help"), _SECONDS)
    with explained("the keys could not be collected"):
        source.tags()
        source.collect_keys(work / "keys.tar")
    shutil.copyfile(config.recipients, work / "recipients")
    for name in ("etcd.db", "inventory.yml"):
        (work / name).touch()
    if problem := seal(config._replace(directory=str(work / "backups")), work, {"id": "self-test"}).get("problem"):
        raise Failure(problem)
    if config.targets:
        with explained("rclone cannot copy a file"):
            call(("rclone", "copyto", work / "recipients", work / "copy"), _SECONDS, env={"RCLONE_CONFIG": os.devnull})
