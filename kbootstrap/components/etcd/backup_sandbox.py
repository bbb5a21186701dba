"""The self-test of scheduled backups. `backup run` cannot stand in for it, since it runs outside the unit's sandbox."""

from dataclasses import replace
from pathlib import PurePosixPath

from kbootstrap.components.context import HostContext
from kbootstrap.components.etcd.backup import SCRIPT, SERVICE, backup
from kbootstrap.components.service import unit_path
from kbootstrap.facts.system.units import STAMPS
from kbootstrap.shell import Script, sh
from kbootstrap.steps.command import Command, after_change
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step

PHASE = "backup-test"
_UNIT = PurePosixPath("/run/systemd/system/etcd-backup-test.service")
_TESTED = STAMPS / "etcd-backup.tested"
_SECONDS = 300

# A copy of the real unit has its drop-ins too, but must not notify anybody.
_SCRIPT = sh(t"""\
unit=$(systemctl cat {SERVICE})
trap 'rm -f {_UNIT}; systemctl reset-failed {_UNIT.name} 2>/dev/null || :' EXIT
(
  umask 077
  printf '%s\\n' "$unit" | grep -vE '^ *(Exec|On(Failure|Success)|CPUQuota|IOScheduling)' >{_UNIT}
  printf '%s\\n' '[Service]' 'ExecStart={SCRIPT} self-test' TimeoutStartSec={_SECONDS} >>{_UNIT}
)
systemctl daemon-reload
if ! systemctl start {_UNIT.name}; then
  journalctl --no-pager --output=cat --lines=10 --unit={_UNIT.name} >&2 || :
  exit 1
fi""")


def backup_test(ctx: HostContext) -> list[Step]:
    """Test the backup's unit if it has changed since it last passed."""
    test = replace(
        _when_changed(f"test the sandbox of {SERVICE}", _SCRIPT),
        failure=f"scheduled backups would fail: the self-test of {SERVICE} has failed",
        hint=f"if `{SCRIPT} self-test` passes on the host, relax the sandbox with `systemctl edit {SERVICE}`;"
        " otherwise fix the cause",
    )
    return [test] if _has_unit(ctx) else []


def skip_test(ctx: HostContext) -> list[Step]:
    """Accept the backup's unit untested, for a run that must neither wait for the test nor leave it pending."""
    return [_when_changed(f"skip the test of {SERVICE}", sh(t":"))] if _has_unit(ctx) else []


def _when_changed(title: str, script: Script) -> Command:
    return replace(after_change(title, script, unit_path(SERVICE), _TESTED), shown=False)


def _has_unit(ctx: HostContext) -> bool:
    return any(isinstance(step, File) and step.path == unit_path(SERVICE) for step in backup(ctx))
