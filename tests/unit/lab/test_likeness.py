"""The stand-ins for real hosts keep up with what kbootstrap installs."""

import re

import pytest

from kbootstrap.components.host.packages import ALL
from kbootstrap.distros.rhel import RHEL
from kbootstrap.lab.base import Recipe
from kbootstrap.lab.likeness.recipes import recipe

_DEFINITIONS = re.compile(r"^present='(.*)'$|^for name in (.*); do package |^package (\S+)", re.MULTILINE)


@pytest.mark.parametrize("name", RHEL.package_names([*ALL, *RHEL.base_packages]))
def test_the_repository_of_the_rhel_stand_in_has_the_package(name: str) -> None:
    script = recipe(Recipe("bare", packages=()), "rhel").after_install
    assert name in " ".join(map("".join, _DEFINITIONS.findall(script))).split()
