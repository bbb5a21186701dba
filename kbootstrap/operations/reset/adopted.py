"""The step of `reset` that makes an adopted host usable by kubeadm again."""

from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.layouts.setup import ARCHIVE, MASK
from kbootstrap.pki import paths
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command

_FILES = ARCHIVE / "files"
_LIST_MASKS = sh(t"grep -lsF '{MASK}' {UNIT_DIRECTORY}/*.service.d/*.conf")

RESTORE_FORMER_FILES = Command(
    "restore the files and units from before the adoption",
    sh(t"""\
{{ {_LIST_MASKS} || true; }} | while read -r mask; do rm "$mask"; rmdir "${{mask%/*}}" 2>/dev/null || true; done
[ ! -d {_FILES} ] || find {_FILES} ! -type d | while read -r copy; do
  path=${{copy#{_FILES}}}
  case $path in {paths.KUBERNETES}/* | /var/*) continue ;; esac
  [ ! -e "$path" ] || continue
  (umask 022; mkdir -p "${{path%/*}}")
  cp --archive --remove-destination "$copy" "$path.kbootstrap"
  mv -fT "$path.kbootstrap" "$path"
done
systemctl daemon-reload
# Their packages may be gone. kubeadm starts the kubelet itself.
systemctl enable --quiet kubelet || true
! systemctl enable --quiet containerd || systemctl restart --no-block containerd"""),
    unless=sh(t'[ ! -d {_FILES} ] && [ -z "$({_LIST_MASKS})" ]'),
)
"""Leaves out the cluster's keys and state. A file that exists at this point is not kbootstrap's, and stays."""
