"""Boot Vagrant's machines."""

from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.vagrant.project import Project


@contextmanager
def machines(project: Project, topology: str) -> Iterator[None]:
    """The machines of a topology. At the end Vagrant has left none, and no network."""
    try:
        project.vagrant("up", topology=topology).expect()
        yield
    finally:
        project.vagrant("destroy", "--force", topology=topology).expect()
        assert project.sandbox.virsh("list", "--all") == project.sandbox.virsh("net-list", "--all") == ""
