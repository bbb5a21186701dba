"""The section of an inventory about the operating system under everything else."""

import re
from typing import Annotated, Literal

from pydantic import AfterValidator, BeforeValidator, Field

from kbootstrap.model.fields import Refused, ScalarText
from kbootstrap.model.section import Section
from kbootstrap.model.units import short_size

_SYSCTL = re.compile(r"[A-Za-z0-9_-]+([./][A-Za-z0-9_*:@+-]+)+")


def sysctl_name(text: str) -> str:
    """A kernel setting, as sysctl(8) names it."""
    if _SYSCTL.fullmatch(text) is None:
        raise Refused(f"{text!r} is no kernel setting", "as sysctl names them: `vm.swappiness: 10`")
    return text


def sysctl_value(text: str) -> str:
    """What a kernel setting is set to: one line, which may be empty or have tabs, as the kernel prints it."""
    if not text.replace("\t", " ").isprintable():
        raise Refused("the value must be one line of text")
    return text


class HostPreparation(Section):
    """What is done to the operating system."""

    manage_hosts_file: bool = Field(True, description="entries for all hosts in /etc/hosts")
    swap: Literal["refuse", "disable", "allow"] = Field(
        "refuse", description="what to do on a host that has swap switched on"
    )
    journal_max_use: Annotated[str, Field(pattern=r"^\d+[KMGT]?$"), BeforeValidator(short_size)] = Field(
        "1G", description="bound of journald's files"
    )
    max_clock_skew_seconds: Annotated[float, Field(gt=0)] = Field(1.0, description="between hosts; etcd warns at 1 s")
    sysctls: dict[Annotated[str, AfterValidator(sysctl_name)], Annotated[ScalarText, AfterValidator(sysctl_value)]] = (
        Field({}, description="further kernel settings")
    )
