"""Convert the steps of a user's playbook to kbootstrap steps."""

from pathlib import Path, PurePosixPath

from kbootstrap.distros.distro import Distro
from kbootstrap.engine.user_steps import FileStep, TemplateStep, UserStep
from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.render.renderer import render_text
from kbootstrap.shell import Script
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File
from kbootstrap.steps.package import Packages
from kbootstrap.steps.step import Step
from kbootstrap.steps.sysctl import Sysctls
from kbootstrap.steps.unit import Unit, UnitAbsent

SYSCTL_DIR = PurePosixPath("/etc/sysctl.d")


def to_step(generic: UserStep, name: str, directory: Path, cluster: Cluster, host: Host, distro: Distro) -> Step:
    """Convert a user playbook's step to a Step. `name` is unique in the playbook; `directory` holds its local files."""
    if (file := generic.file) is not None:
        return _file(file, (file.content or "").encode() if file.source is None else _read(directory / file.source))
    if generic.template is not None:
        text = _read(directory / generic.template.source).decode(errors="replace")
        return _file(generic.template, render_text(text, str(generic.template.source), cluster=cluster, host=host))
    if generic.package is not None:
        return Packages(generic.package.names, distro=distro)
    if (unit := generic.unit) is not None:
        return Unit(unit.name, unit.inputs) if unit.running else UnitAbsent(unit.name)
    if generic.sysctl is not None:
        return Sysctls(SYSCTL_DIR / f"91-{name}.conf", generic.sysctl)
    assert generic.command is not None  # noqa: S101 - the schema allows nothing else
    title = generic.command.title
    return Command(
        title, Script(generic.command.run), Script(generic.command.unless), failure=f'the step "{title}" failed'
    )


def _file(wanted: FileStep | TemplateStep, content: bytes) -> File:
    return File(wanted.path, content, int(wanted.mode, 8), wanted.owner, wanted.group, wanted.secret)


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError as error:
        raise InvalidInput(f"the playbook's source file {path} cannot be read: {error.strerror}") from error
