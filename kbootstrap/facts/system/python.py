"""The Python that runs the agent on a host."""

from pathlib import PurePosixPath

from kbootstrap.facts.system.command import Succeeds
from kbootstrap.shell import sh

PACKAGE = "python3"
PYTHON = ("/usr/bin/python3", "-I", "-S")
"""The distribution's interpreter, isolated from the environment and from installed modules."""
ZIPAPP = PurePosixPath("/opt/kbootstrap/libexec/agent.pyz")

HAS_PYTHON = Succeeds(sh(t"{PYTHON} -c 'import json, _ssl; list[str]'"))
"""Whether it can run the agent. Debian's python3-minimal lacks json, and `list[str]` needs Python 3.9."""
NO_PYTHON = f"{PYTHON[0]} is missing, incomplete or older than 3.9"
REINSTALL = f"install, reinstall or upgrade the package {PACKAGE} (on Debian and Ubuntu also python3-minimal)"
AGENT_CAN_RUN = Succeeds(sh(t"[ ! -e {ZIPAPP} ] || {HAS_PYTHON.command}"))
"""Also true on a host that has no agent yet."""
