"""People's own objects for the cluster, with those that kustomize builds from a folder."""

from collections.abc import Mapping
from pathlib import Path

from kbootstrap.errors import CommandFailed, InvalidInput, Problem
from kbootstrap.model.manifests import Known, Object, Reading, is_kustomization
from kbootstrap.workflows.planning.program import output_of


def own_objects(manifests: Mapping[str, Path], kubectl: Path) -> dict[str, tuple[Object, ...]]:
    """The objects of every entry. Raises InvalidInput with everything that is wrong with them."""
    known: Known = {}
    readings = {name: _read(Reading(known), path, kubectl) for name, path in manifests.items()}
    problems = [problem for reading in readings.values() for problem in reading.problems]
    if problems:
        raise InvalidInput("the inventory's manifests cannot be applied; nothing was done", problems)
    return {name: tuple(reading.objects) for name, reading in readings.items()}


def _read(reading: Reading, path: Path, kubectl: Path) -> Reading:
    if not is_kustomization(path):
        return reading.read(path)
    try:
        built = _built(path, kubectl)
    except CommandFailed as error:
        reading.problems.append(Problem(error.message, str(path), hint=error.hint))
        return reading
    return reading.take(built, f"{path} (as built)").require_objects(path)


def _built(path: Path, kubectl: Path) -> str:
    """What kustomize makes of a folder. Raises CommandFailed."""
    try:
        return output_of("kubectl kustomize", [str(kubectl), "kustomize", str(path)])
    except OSError as error:  # it is the hosts' kubectl, and their processors may be others
        raise CommandFailed(
            f"kubectl does not run on this machine: {error.strerror}",
            hint=f"build it elsewhere: kubectl kustomize {path} >FILE, and name the file in the inventory",
        ) from error
