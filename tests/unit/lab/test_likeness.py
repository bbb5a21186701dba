"""The stand-ins for real hosts keep up with what kbootstrap installs."""

import re

import pytest

from kbootstrap.components.host.packages import ALL
from kbootstrap.distros.rhel import RHEL
from kbootstrap.errors import InvalidInput
from kbootstrap.lab.base import Recipe
from kbootstrap.lab.likeness.recipes import recipe
from kbootstrap.lab.spec import standard

_DEFINITIONS = re.compile(r"^present='(.*)'$|^for name in (.*); do package |^package (\S+)", re.MULTILINE)


@pytest.mark.parametrize("name", RHEL.package_names([*ALL, *RHEL.base_packages]))
def test_the_repository_of_the_rhel_stand_in_has_the_package(name: str) -> None:
    script = recipe(Recipe("bare", packages=()), "rhel").after_install
    assert name in " ".join(map("".join, _DEFINITIONS.findall(script))).split()


def test_the_ubuntu_stand_in_needs_a_release_that_runs_its_programs() -> None:
    assert standard(like=["ubuntu"]).release("cp1") == "trixie"
    with pytest.raises(InvalidInput) as caught:
        standard(like=["w1=ubuntu"], release=["bookworm"])
    assert "w1: like: ubuntu requires the release trixie" in str(caught.value.problems)
