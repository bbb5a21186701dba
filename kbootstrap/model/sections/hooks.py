"""Inventory settings for hooks: the user's commands around the work on each host."""

from typing import Annotated, Literal

from pydantic import Field

from kbootstrap.model.values.fields import NonEmpty
from kbootstrap.model.values.section import Section


class Hook(Section):
    """A shell command. If it fails or times out, the run stops."""

    run: NonEmpty = Field(description="shell code; `KBOOTSTRAP_HOST` and other variables describe the host")
    where: Literal["host", "control-machine"] = Field("host", description="where it runs; on the host, as root")
    timeout_seconds: Annotated[int, Field(ge=1, le=86400)] = Field(300, description="timeout, after which it is killed")


class Hooks(Section):
    """Commands that `patch`, `upgrade` and `reboot` run once for each host that they take out of service."""

    before_host: tuple[Hook, ...] = Field((), description="run in order before the host is drained")
    after_host: tuple[Hook, ...] = Field((), description="run in order once the host is serving again")
