"""The rendered files of daemons."""

from kbootstrap.model.cluster import Cluster
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.steps.file import File
from tests.support.golden.contexts import ctx


def rendered_file(cluster: Cluster, component: str, name: str) -> str:
    """Return the content of a component's file on cp1."""
    steps = COMPONENTS[component].steps(ctx(cluster, "cp1"))
    return next(step.content.decode() for step in steps if isinstance(step, File) and step.path.name == name)
