"""etcdctl and etcdutl for the backup script, on the etcd hosts of a cluster that another tool manages."""

from kbootstrap.components.binaries import LIBEXEC, OPT, Binaries
from kbootstrap.components.context import HostContext
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.shell.scripts import install_script
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.layouts.kubeadm import FUNCTIONS
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step

ETCDCTL = LIBEXEC / "etcdctl"
ETCDUTL = LIBEXEC / "etcdutl"
LAYOUT = LIBEXEC / "kubeadm.sh"
FALLBACK = Binaries("etcdutl", ("etcdutl",))
"""For etcd images that lack etcdutl, as those of registry.k8s.io long did."""


def etcd_tools(ctx: HostContext) -> list[Step]:
    """Install scripts that run the tools of the member's own version, which the other tool may change at any time."""
    etcdctl = f'#!/bin/sh\n# Written by kbootstrap.\n{FUNCTIONS}run_etcdctl "$@"\n'
    return [
        *map(Directory, (CONFIG_DIR, STATE_DIR, OPT, LIBEXEC)),
        *FALLBACK.install(ctx),
        File(LAYOUT, FUNCTIONS.encode()),
        File(ETCDCTL, etcdctl.encode(), 0o755),
        *install_script(ETCDUTL, layout=LAYOUT, fallback=FALLBACK.path()),
    ]
