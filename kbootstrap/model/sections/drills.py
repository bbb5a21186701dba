"""Inventory settings for drills: whether faults may be injected, and how to power hosts off and on."""

import re
import shlex
from typing import Annotated, Self
from urllib.parse import urlsplit

from pydantic import AfterValidator, Field, model_validator

from kbootstrap.model.values.fields import DnsLabel, InvalidValue, NonEmpty
from kbootstrap.model.values.section import Section

PLACEHOLDERS = ("{host}", "{address}")
"""Placeholders in a power command: the host's inventory name and its address."""


def power_command(text: str) -> str:
    """Validate a command line that contains a host placeholder. Raises InvalidValue."""
    try:
        words = shlex.split(text)
    except ValueError as error:
        raise InvalidValue(f"{text!r} is not a valid command line: {error}") from error
    if not any(place in word for word in words for place in PLACEHOLDERS):
        raise InvalidValue("the power command does not name the host", "such as: fence-host --off {host}, or {address}")
    return text


PowerCommand = Annotated[NonEmpty, AfterValidator(power_command)]


class Power(Section):
    """How to power hosts off and on: commands (IPMI, Redfish, a cloud CLI) run on this machine without a shell."""

    turn_off: PowerCommand | None = Field(
        None, description="command that cuts power immediately; {host} and {address} are replaced; no passwords in it"
    )
    turn_on: PowerCommand | None = Field(None, description="command that restores power; must succeed if already on")
    status: PowerCommand | None = Field(
        None, description="command that prints the power state, with which `node fence` confirms that a host is off"
    )
    sysrq: bool = Field(
        False, description="instead of commands: crash the host through the kernel (SysRq b); it reboots by itself"
    )

    @property
    def known(self) -> bool:
        """Whether a way to cut power is configured."""
        return self.turn_off is not None or self.sysrq

    @model_validator(mode="after")
    def _validate_commands(self) -> Self:
        if (self.turn_off is None) != (self.turn_on is None):
            raise InvalidValue("only one of the two power commands is set", "set both turn_off and turn_on")
        if self.sysrq and self.turn_off is not None:
            raise InvalidValue("power commands and sysrq are mutually exclusive", "remove one of the two")
        return self


class ProbeRates(Section):
    """Maximum requests per second of each drill probe. Probes start slowly and ramp up as the cluster allows."""

    control: float = Field(50.0, ge=1, le=1000, description="rate from the machine that runs the drill")
    worker: float = Field(
        10.0, ge=0, le=100, description="rate from an unaffected worker, over SSH; 0 disables this probe"
    )


def probed_url(text: str) -> str:
    """Validate an HTTP or HTTPS URL without credentials. Raises InvalidValue."""
    try:
        url = urlsplit(text)
        valid = url.scheme in ("http", "https") and url.port != 0 and (url.hostname or "").encode("idna")
    except ValueError:
        valid = False
    if not valid or "@" in url.netloc or not re.fullmatch(r"[!-~]+", text):
        raise InvalidValue(
            "expected an HTTP or HTTPS URL in ASCII, without spaces or credentials",
            "such as: http://shop.default.svc:8080/healthz",
        )
    return text


class ProbedUrl(Section):
    """A URL that drills, `upgrade` and `patch` request from a pod."""

    url: Annotated[str, AfterValidator(probed_url)] = Field(
        description="must respond to GET with 2xx; the host is SERVICE.NAMESPACE.svc, a full name or an address"
    )
    budget_seconds: float = Field(ge=0, le=600, description="longest outage allowed; 0 allows no failed request")


class Drills(Section):
    """Failover drills."""

    production: bool = Field(
        True, description="whether users depend on this cluster: then each drill needs --yes-break-production NAME"
    )
    probe_rates: ProbeRates = ProbeRates()
    urls: dict[DnsLabel, ProbedUrl] = Field({}, description="your own URLs to probe from a pod, by name")
