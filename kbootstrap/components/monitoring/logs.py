"""Journal upload for the `logs` add-on, which resumes where it stopped.

A script sends it, since systemd-journal-upload can send no header before systemd 258. Their state files are alike.
"""

from dataclasses import asdict, dataclass
from pathlib import PurePosixPath

from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.context import HostContext
from kbootstrap.components.reporting import CERTIFICATE, KEY, SECRETS, api_url, service_proxy_path
from kbootstrap.components.service import STRICT_SANDBOX, Service
from kbootstrap.components.shell.scripts import install_script, script_paths
from kbootstrap.components.store_auth import HEADER
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.pki import paths
from kbootstrap.steps.file import Directory
from kbootstrap.steps.step import Step

ADDON = "logs"
STORAGE_PORT = 9428
AGENT_PORT = 9429
UNIT = "journal-upload.service"
SCRIPT = LIBEXEC / "journal-upload"
UPLOAD_STATE = STATE_DIR / "journal-upload"
"""The directory of the state file that records the upload position."""


@dataclass(frozen=True, slots=True)
class _Upload:
    url: str
    state: PurePosixPath = UPLOAD_STATE / "state"
    certificate: PurePosixPath = CERTIFICATE
    key: PurePosixPath = KEY
    ca: PurePosixPath = paths.CA_CERTIFICATE
    header: str = HEADER
    batch_entries: int = 1000
    seconds: int = 60
    """Timeout for reading a batch, and for sending it."""
    pause: int = 5


def journal(ctx: HostContext) -> list[Step]:
    """Install the service that uploads the host's systemd journal to the `logs` add-on.

    Healthy when `journalctl -u journal-upload` has no new errors.
    """
    upload = _Upload(api_url(ctx, f"{service_proxy_path(ADDON, 'agent', AGENT_PORT)}/insert/journald/upload"))
    unit = Service(
        description="upload of the journal to the cluster",
        documentation="https://docs.victoriametrics.com/victorialogs/data-ingestion/journald/",
        command=(str(SCRIPT),),
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        environment_file=SECRETS,
        restart_seconds=10,
        options={**STRICT_SANDBOX, "ReadWritePaths": str(UPLOAD_STATE)},
    )
    return [
        Directory(UPLOAD_STATE),
        *install_script(SCRIPT, **asdict(upload)),
        *unit.steps(UNIT, *script_paths(SCRIPT), SECRETS),  # curl reads the certificates for each batch
    ]
