"""Drop-ins that replace the command of one of kbootstrap's units."""

import re
from pathlib import PurePosixPath

import pytest

from kbootstrap.facts.system.unit_overrides import CommandOverrides
from kbootstrap.health.preflight.software import IS_MANAGED, check_software
from kbootstrap.model.sections.settings import Settings
from tests.support.local_host import shell
from tests.support.preflight_facts import cluster, facts

NAME = "systemd/system/kubelet.service.d/10-own.conf"


def problems(paths, *, managed=False, **settings):
    of = cluster(Settings.model_validate(settings))
    changed = {CommandOverrides(): tuple(map(PurePosixPath, paths)), IS_MANAGED: managed}
    return [*check_software(of, of.host("w1"), facts(of, of.host("w1"), changed))]


@pytest.mark.parametrize("root", ["lib", "usr/lib", "usr/local/lib", "run", "etc"])
def test_only_an_override_is_found_and_the_hint_masks_it(tmp_path, root):
    def run(script):
        return shell("systemctl() { :; }\n" + re.sub(r" (?=/\S+/systemd/)", f" {tmp_path}", script)).stdout

    file, fact = tmp_path / root / NAME, CommandOverrides()
    file.parent.mkdir(parents=True)
    file.write_text("[Service]\n ExecStart =\n ExecStart = /usr/bin/kubelet\n")
    file.with_name("proxy.conf").write_text("[Service]\nEnvironment=A=b\nExecStartPre=/bin/true\n#ExecStart=\n")
    [problem] = problems(fact.value(run(fact.command)))
    assert (problem.fatal, str(file) in problem.message) == (True, True)
    run(problem.hint.partition(": ")[2])
    assert fact.value(run(fact.command)) == ()


def test_other_units_and_deliberate_overrides_do_not_block():
    assert problems([f"/etc/{NAME.replace('kubelet', unit)}" for unit in ("ssh", "etcd")]) == []
    assert problems([f"/usr/lib/{NAME}"], host={"files": {f"/etc/{NAME}": {"content": ""}}}) == []
    assert [one.fatal for one in problems([f"/etc/{NAME}", f"/usr/lib/{NAME}"], managed=True)] == [False, True]


def test_the_drop_in_of_an_interrupted_restore_does_not_block_its_resumption():
    of = cluster()
    changed = {CommandOverrides(): (PurePosixPath("/run/systemd/system/etcd.service.d/restore.conf"),)}
    assert [*check_software(of, of.host("cp1"), facts(of, of.host("cp1"), changed))] == []
