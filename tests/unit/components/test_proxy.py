"""Where the proxy's address goes on a host, and where its password does not."""

from dataclasses import replace

from kbootstrap.components.host.packages import packages
from kbootstrap.components.node.containerd import PROXY, UNIT, containerd
from kbootstrap.components.service import unit_path
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.facts.fact import Facts
from kbootstrap.steps.file import Absent, File
from kbootstrap.steps.package import Packages
from kbootstrap.steps.unit import Unit
from tests.support.golden.contexts import TOPOLOGIES, ctx

PROXIED = ctx(TOPOLOGIES["external-endpoint"], "w1")
DIRECT = replace(PROXIED, http_proxy=None)


def test_containerd_restarts_for_another_proxy_and_shows_no_password() -> None:
    steps = containerd(PROXIED)
    files = {step.path: step for step in steps if isinstance(step, File)}
    assert (files[PROXY].mode, files[PROXY].secret) == (0o600, True)
    assert b"https_proxy=http://robot:s3%2Fcret@proxy.example:3128\n" in files[PROXY].content
    assert b"cret" not in files[unit_path(UNIT)].content
    (unit,) = (step for step in steps if isinstance(step, Unit))
    assert PROXY in unit.inputs


def test_without_a_proxy_containerd_is_unchanged() -> None:
    steps = containerd(DIRECT)
    assert Absent(PROXY) in steps
    assert not [step for step in steps if isinstance(step, Unit) and PROXY in step.inputs]
    assert b"EnvironmentFile" not in next(s.content for s in steps if isinstance(s, File) and s.path == unit_path(UNIT))


def test_apt_gets_the_proxy_for_installing_packages() -> None:
    def script(place: object) -> str:
        step = next(step for step in packages(place) if isinstance(step, Packages))  # type: ignore[arg-type]
        change = step.diff(Facts({InstalledPackages(): {}}), frozenset())
        assert change is not None
        assert "s3" not in change.title + change.diff
        return change.script

    assert "export https_proxy=http://robot:s3%2Fcret@proxy.example:3128\n" in script(PROXIED)
    assert "proxy=" not in script(DIRECT)
