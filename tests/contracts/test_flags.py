"""The daemons' command lines, passed to each cached version."""

import shlex
import subprocess
from dataclasses import replace

import pytest

from kbootstrap.engine.playbook import Phase
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT
from kbootstrap.operations.upgrade.compatibility import flag_trials
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.steps.file import File
from tests.support.contracts.cached import programs
from tests.support.golden.contexts import TOPOLOGIES, ctx


@pytest.mark.parametrize(
    "name", ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy"]
)
def test_a_daemon_accepts_all_its_flags(name: str) -> None:
    """With --version, each daemon parses its flags and exits."""
    for version, binary in programs(name).items():
        of = TOPOLOGIES["vip"]
        place = ctx(of if name == "etcd" else replace(of, kubernetes=version), "cp1")
        if name == "etcd":
            place = replace(
                place, release=replace(place.release, versions={**place.release.versions, "etcd": str(version)})
            )
        files = {step.path.name: step for step in COMPONENTS[name].steps(place) if isinstance(step, File)}
        lines = files[f"{name}.service"].content.decode().replace("\\\n", " ").splitlines()
        (command,) = (line.removeprefix("ExecStart=") for line in lines if line.startswith("ExecStart="))
        _, *flags = shlex.split(command)
        result = subprocess.run([binary, *flags, "--version"], capture_output=True, text=True, timeout=60, check=False)
        assert result.returncode == 0, result.stderr
        assert str(version) in result.stdout


@pytest.mark.parametrize(
    ("section", "values", "rejected"),
    [
        *(
            (section, {"extra_args": arguments}, rejected)
            for section in ("kube_apiserver", "kube_controller_manager", "kube_scheduler", "kubelet")
            for arguments, rejected in (
                ({"feature-gates": "AllAlpha=false"}, ""),
                ({"feature-gates": "Removed=true"}, "unrecognized feature gate: Removed"),
                ({"removed": "it's $HOME"}, "unknown flag: --removed"),
            )
        ),
        ("kubelet", {"config": {"featureGates": {"Removed": True}}}, "unrecognized feature gate: Removed"),
    ],
)
def test_the_trial_before_an_upgrade_names_what_a_daemon_rejects(
    section: str, values: dict[str, object], rejected: str
) -> None:
    name, of = section.replace("_", "-"), TOPOLOGIES["vip"]
    version, binary = max(programs(name).items())
    settings = of.settings.model_copy(update={section: getattr(of.settings, section).model_copy(update=values)})
    place = ctx(replace(of, kubernetes=version, settings=settings), "cp1")
    steps = flag_trials(Phase(phase="deliver", components=("control-plane-binaries", "node-binaries")), place)
    changes = (step.diff(Facts(dict.fromkeys(step.needs(), ABSENT)), set()) for step in steps)
    delivered = f"/opt/kbootstrap/{name}/{place.release.kubernetes}/{name}"
    [script] = (one.script.replace(delivered, str(binary)) for one in changes if one and delivered in one.script)
    result = subprocess.run(["sh", "-euc", script], capture_output=True, text=True, timeout=60, check=False)
    assert (result.returncode, rejected in result.stderr) == (bool(rejected), True), result.stderr
