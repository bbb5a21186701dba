"""The inventory's `host` section: operating system settings."""

import re
from typing import Annotated, Literal

from pydantic import AfterValidator, BeforeValidator, Field

from kbootstrap.model.values.fields import InvalidValue, ScalarText, one_line
from kbootstrap.model.values.section import Section
from kbootstrap.model.values.units import short_size

_SYSCTL = re.compile(r"[A-Za-z0-9_-]+([./][A-Za-z0-9_*:@+-]+)+")


def sysctl_name(text: str) -> str:
    """Validate the name of a kernel setting, as in sysctl(8)."""
    if _SYSCTL.fullmatch(text) is None:
        raise InvalidValue(f"{text!r} is not a kernel setting", "use a sysctl name: `vm.swappiness: 10`")
    return text


def sysctl_value(text: str) -> str:
    """Validate a sysctl value: one line, which may be empty or contain tabs, as the kernel prints it."""
    one_line(text.replace("\t", " "))
    return text


class HostPreparation(Section):
    """Operating system settings."""

    manage_hosts_file: bool = Field(True, description="add entries for all hosts to /etc/hosts")
    swap: Literal["refuse", "disable", "allow"] = Field(
        "refuse", description="what to do on a host that has swap enabled"
    )
    selinux: Literal["refuse", "permissive", "allow"] = Field(
        "refuse", description="what to do on a host of the RHEL family where SELinux is enforcing"
    )
    journal_max_use: Annotated[str, Field(pattern=r"^\d+[KMGT]?$"), BeforeValidator(short_size)] = Field(
        "1G", description="size limit of the systemd journal"
    )
    max_clock_skew_seconds: Annotated[float, Field(gt=0)] = Field(1.0, description="between hosts; etcd warns at 1 s")
    sysctls: dict[Annotated[str, AfterValidator(sysctl_name)], Annotated[ScalarText, AfterValidator(sysctl_value)]] = (
        Field({}, description="additional kernel settings")
    )
