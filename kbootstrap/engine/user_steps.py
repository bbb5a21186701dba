"""The step types allowed in user playbooks: a fixed set, each with a strict schema."""

from pathlib import Path, PurePosixPath
from typing import Annotated

from pydantic import Field, model_validator

from kbootstrap.model.values.section import Section

Mode = Annotated[str, Field(pattern=r"^0?[0-7]{3,4}$", description="octal, e.g. 0644")]


class _FileAttributes(Section):
    """The path, ownership and mode of a file on the host."""

    path: PurePosixPath
    mode: Mode = "0644"
    owner: str = "root"
    group: str = "root"
    secret: bool = Field(False, description="mask the content in diffs")

    @model_validator(mode="after")
    def _absolute(self) -> _FileAttributes:
        if not self.path.is_absolute():
            raise ValueError(f"{self.path} must be an absolute path on the host")
        return self


class FileStep(_FileAttributes):
    """A file with inline content or the content of a local file."""

    content: str | None = None
    source: Path | None = Field(None, description="a local file, relative to the playbook")

    @model_validator(mode="after")
    def _one_content(self) -> FileStep:
        if (self.content is None) == (self.source is None):
            raise ValueError("specify either `content` or `source` for a `file` step")
        return self


class TemplateStep(_FileAttributes):
    """A file rendered from a local Jinja2 template, with the variables `cluster` and `host`."""

    source: Path


class PackageStep(Section):
    """Packages from the host's configured repositories."""

    names: tuple[str, ...]


class UnitStep(Section):
    """A systemd unit: either enabled, running and restarted when one of `inputs` changes, or turned off."""

    name: Annotated[str, Field(pattern=r"^[\w@:.\\-]+\.(service|socket|timer|path|mount|target)$")]
    inputs: tuple[PurePosixPath, ...] = ()
    running: bool = True


class CommandStep(Section):
    """A command that runs as root if its `unless` command fails."""

    title: str
    run: str
    unless: str = Field(description="shell command that succeeds if there is nothing to do")


class UserStep(Section):
    """One step: exactly one of these keys."""

    file: FileStep | None = None
    template: TemplateStep | None = None
    package: PackageStep | None = None
    unit: UnitStep | None = None
    sysctl: dict[str, str] | None = None
    command: CommandStep | None = None

    @model_validator(mode="after")
    def _one_kind(self) -> UserStep:
        kinds_set = [name for name in type(self).model_fields if getattr(self, name) is not None]
        if len(kinds_set) != 1:
            kinds = ", ".join(type(self).model_fields)
            raise ValueError(f"a step needs exactly one of {kinds}; this one has {' and '.join(kinds_set) or 'none'}")
        return self
