"""The end-to-end suites, and what their modules need. `make test-NAME` runs one, and `PART=a,b` some of its modules.

A part is named by its module: `drift` is e2e/test_drift.py, and `vagrant/cluster` is vagrant/test_cluster.py.
"""

import random
from dataclasses import dataclass
from pathlib import Path

from tests.support.e2e.versions import NEWER, PATH

TESTS = Path(__file__).parent

BACKUPS = ("age", "rclone", "restic")
REGISTRY = ("registry", "syncthing", "crane")
VOLUMES = ("local-path-provisioner", "busybox")
ADDON_IMAGES = ("metrics-server", "traefik", *VOLUMES)
METRICS = ("victoria-metrics", "vmalert", "vmagent", "alertmanager", "kube-state-metrics", "node_exporter", "vmauth")
MONITORING_IMAGES = (*METRICS, "victoria-logs", "vlagent")
PLATFORM = (*ADDON_IMAGES[1:], *MONITORING_IMAGES, *BACKUPS)
JOURNEY = ("age", "helm", *VOLUMES)
"""What the cluster of a journey needs."""
ALERTS = (*JOURNEY, *METRICS, "rclone")
QEMU = ("qemu-system-x86",)
VAGRANT = (
    *("vagrant", "vagrant-libvirt", "libvirt-daemon", "libvirt-daemon-driver-qemu", "libvirt-clients"),
    *(*QEMU, "qemu-utils", "dnsmasq-base", "iptables", "passwd", "genisoimage", "curl"),
)


@dataclass(frozen=True, slots=True)
class Suite:
    """Modules that run in order, in one pytest session."""

    summary: str
    minutes: int
    """The estimated duration on two CPUs, with all binaries in the cache."""
    route: str
    """The parts, separated by spaces."""
    is_journey: bool = False
    """Whether they share a cluster, and a seed draws their variants and one of each `a|b` in the route."""

    @property
    def parts(self) -> list[str]:
        return self.route.replace("|", " ").split()

    def draw_parts(self, seed: str) -> list[str]:
        return [random.Random(f"{seed}/{choice}").choice(choice.split("|")) for choice in self.route.split()]


SUITES = {
    "lifecycle": Suite("A cluster from its installation to its reset; part of `make test`", 12, "lifecycle"),
    "journey-hosts": Suite(
        "Hosts are patched, upgraded, replaced, added and removed",
        35,
        "patch upgrade|upgrade_away maintenance|etcd_moves nodes upgrade_single|takeover_latest",
        is_journey=True,
    ),
    "journey-keys": Suite(
        "Keys are revoked, rotated, renewed and damaged",
        30,
        "revocation rotation certs|renewal|keys rotation_single",
        is_journey=True,
    ),
    "journey-repairs": Suite(
        "Nodes and etcd are damaged, repaired, recovered and restored",
        55,
        "ha|etcd_maintenance repairs outcomes following recover repairs_etcd downtime",
        is_journey=True,
    ),
    "journey-backups": Suite(
        "Applications, volumes and the whole cluster come back from the backups of bad days",
        45,
        "unattended objects|backup_dedicated volumes|continuous|bad_day|drills_total_loss|control_machine"
        " backup_history",
        is_journey=True,
    ),
    "journey-drills": Suite(
        "Hosts die, daemons hang and etcd stalls: pods, drills, fencing and alerts",
        50,
        "drills pod_probes hangs agent fence drills_fail timing outage_alerts drills_tier|schedules|alert_rules",
        is_journey=True,
    ),
    "journey-kubeadm": Suite(
        "A kubeadm cluster is discovered, restored, recovered, adopted and upgraded",
        45,
        "kubeadm kubeadm_restore adopt kubeadm_single|kubespray|kubeadm_older",
        is_journey=True,
    ),
    "journey-addons": Suite(
        "The differences from kubeadm; DNS, tokens, policies, add-ons and pod networks under applications",
        50,
        "differences workload_settings policy_recipes host_software|kms addons|charts|tenants|policies|scaling"
        " pod_range|own_network|dual_stack|metallb|traefik|isolation cloud",
        is_journey=True,
    ),
    "install": Suite(
        "`up`, saved plans, playbooks and `reset`: killed, through proxies and jump hosts, air-gapped, from a Mac",
        75,
        "up playbook lock drains verify drift removal images reset places half_made access kill topologies offline"
        " laptop lab",
    ),
    "changes": Suite(
        "A running cluster gets other addresses, roles, CAs and logins; seeded walks over edits, damage and kills",
        240,
        "service_ranges former_addresses changes role_change losses data own_ca rotation_obstacles oidc walk"
        " damage_walk meetings bad_settings",
    ),
    "restores": Suite(
        "Backups to S3, SFTP and disk; rehearsals, restores and recoveries",
        45,
        "snapshots backup backup_members rehearsal restore backup_load recover_dedicated isolated_copy signed_backups"
        " instants spare_host",
    ),
    "services": Suite(
        "Cilium, the ingress, monitoring, the registry and load-balancer hosts",
        110,
        "cilium traefik_binary gathering pages platform_monitoring registry load_balancers upgrade_tier",
    ),
    "releases": Suite(
        "Clusters, plans, backups and bundles of earlier releases; upgrade paths; upstream's conformance tests",
        95,
        "takeover_latest backup_defaults forks takeover takeover_bundles pinned_binaries upgrade_path etcd_versions"
        " outdated conformance store_defaults",
    ),
    "platforms": Suite(
        "Other distributions, providers, disks and firewalls; LVS, arm64 and Vagrant under emulation",
        265,
        "hosts providers dnf rhel ubuntu groups disks firewalls host_variants mixed_lab drills_lvs arm64"
        " vagrant/validate vagrant/topologies vagrant/cluster",
    ),
}


@dataclass(frozen=True, slots=True)
class Needs:
    """What a part needs beyond `make test`."""

    versions: tuple[str, ...] = ()
    """Kubernetes versions to fetch besides the default."""
    artifacts: tuple[str, ...] = ()
    """Optional artifacts to fetch, by their names in the catalogue."""
    packages: tuple[str, ...] = ()
    """Debian packages to install."""


NEEDS = {
    "lifecycle": Needs(versions=(NEWER,), artifacts=("age", "crane")),
    "laptop cilium": Needs(versions=(NEWER,), artifacts=("helm",)),
    "up playbook lock drains verify drift removal images reset places": Needs(artifacts=(*JOURNEY, "crane")),
    "oidc": Needs(artifacts=VOLUMES, packages=("libpq5",)),
    "keys rotation ha certs revocation own_ca renewal nodes etcd_moves": Needs(artifacts=JOURNEY),
    "role_change damage_walk repairs outcomes following downtime repairs_etcd patch recover": Needs(artifacts=JOURNEY),
    "recover_dedicated etcd_maintenance differences workload_settings": Needs(artifacts=JOURNEY),
    "host_software cloud drills pod_probes hangs agent fence drills_fail": Needs(artifacts=JOURNEY),
    "rotation_obstacles": Needs(artifacts=(*REGISTRY, "age", "metrics-server")),
    "policy_recipes policies pod_range own_network": Needs(artifacts=JOURNEY),
    "metallb": Needs(artifacts=("helm", "traefik")),
    "conformance": Needs(artifacts=("hydrophone",)),
    "kubeadm kubeadm_restore adopt kubeadm_single kubespray kubeadm_older": Needs(
        versions=(NEWER,), artifacts=("age",)
    ),
    "meetings takeover_latest takeover": Needs(versions=(NEWER,), artifacts=("age",)),
    "losses gathering pages": Needs(artifacts=(*MONITORING_IMAGES, *ADDON_IMAGES)),
    "upgrade maintenance upgrade_away timing": Needs(versions=(NEWER,), artifacts=JOURNEY),
    "upgrade_single rotation_single upgrade_tier": Needs(versions=(NEWER,)),
    "load_balancers": Needs(versions=(NEWER,), artifacts=("traefik",)),
    "ubuntu": Needs(versions=(NEWER,), artifacts=("age",)),
    "upgrade_path": Needs(versions=PATH),
    "data": Needs(artifacts=("age", *VOLUMES)),
    "etcd_versions isolated_copy": Needs(artifacts=("age",)),
    "outdated": Needs(versions=PATH, artifacts=("age",)),
    "backup backup_members unattended signed_backups": Needs(artifacts=BACKUPS),
    "rehearsal restore backup_load pinned_binaries": Needs(artifacts=(*BACKUPS, *REGISTRY)),
    "continuous bad_day drills_total_loss forks instants backup_defaults spare_host": Needs(
        artifacts=(*BACKUPS, *VOLUMES)
    ),
    "objects control_machine volumes": Needs(artifacts=(*JOURNEY, *BACKUPS), packages=("postgresql",)),
    "backup_dedicated backup_history": Needs(versions=(NEWER,), artifacts=(*BACKUPS, *VOLUMES)),
    "charts tenants kms": Needs(artifacts=JOURNEY),
    "addons scaling": Needs(artifacts=(*JOURNEY, *ADDON_IMAGES)),
    "traefik_binary traefik": Needs(versions=(NEWER,), artifacts=(*ADDON_IMAGES, "age")),
    "alert_rules": Needs(artifacts=("vmalert-tool",)),
    "store_defaults": Needs(artifacts=(*MONITORING_IMAGES, *VOLUMES)),
    "outage_alerts": Needs(artifacts=ALERTS),
    "platform_monitoring isolation": Needs(artifacts=PLATFORM),
    "registry host_variants": Needs(artifacts=REGISTRY),
    "offline": Needs(versions=(NEWER,), artifacts=(*REGISTRY, "age", "metrics-server", "traefik")),
    "drills_tier schedules": Needs(artifacts=("age",)),
    "arm64": Needs(versions=(NEWER,), packages=("gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross", "qemu-system-arm")),
    "mixed_lab": Needs(versions=(NEWER,), packages=QEMU),
    "drills_lvs": Needs(packages=QEMU),
    "vagrant/validate vagrant/topologies vagrant/cluster": Needs(packages=VAGRANT),
}
"""By the parts that have them."""


def needs_of(parts: list[str]) -> Needs:
    """Return all that these parts need."""
    rows = [needs for names, needs in NEEDS.items() if not set(parts).isdisjoint(names.split())]
    merged = {
        key: tuple(dict.fromkeys(item for needs in rows for item in getattr(needs, key)))
        for key in ("versions", "artifacts", "packages")
    }
    return Needs(**merged)


def path_of(part: str) -> Path:
    """Return the file of a part."""
    directory, _, name = part.rpartition("/")
    return TESTS / (directory or "e2e") / f"test_{name}.py"
