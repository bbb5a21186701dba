"""Every end-to-end suite, with its test modules and what they need. `make test-NAME` runs one.

A module belongs to exactly one suite. To split a module over several, give each of them a `select` expression.
A journey runs modules of several suites on one cluster, and only the variants that its seed draws.
"""

import random
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.versions import NEWER, PATH

TESTS = Path(__file__).parent

MAX_MINUTES = 30
"""For every suite but `arm64`, whose emulated CPU sets its pace, `meetings`, `history` and `kubeadm`."""

BACKUPS = ("age", "rclone", "restic")
REGISTRY = ("registry", "syncthing", "crane")
VOLUMES = ("local-path-provisioner", "busybox")
ADDON_IMAGES = ("metrics-server", "traefik", *VOLUMES)
METRICS = ("victoria-metrics", "vmalert", "vmagent", "alertmanager", "kube-state-metrics", "node_exporter")
MONITORING_IMAGES = (*METRICS, "victoria-logs", "vlagent")
PLATFORM = (*ADDON_IMAGES[1:], *MONITORING_IMAGES, "vmauth", "kube-router", *BACKUPS)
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
    """Test modules that run in one pytest session."""

    summary: str
    minutes: int
    """The estimated duration on two CPUs, with all binaries in the cache."""
    modules: str
    """In the order they run, separated by spaces: `drift` is `test_drift.py`."""
    select: str = ""
    """An expression for `pytest -k`."""
    directory: str = "e2e"
    versions: tuple[str, ...] = ()
    """Kubernetes versions to fetch besides the default."""
    artifacts: tuple[str, ...] = ()
    """Optional artifacts to fetch, by their names in the catalogue."""
    packages: tuple[str, ...] = ()
    """Debian packages to install besides those of `make test`."""
    stop_at_failure: bool = False
    """For tests that each continue from the one before."""

    @property
    def paths(self) -> list[Path]:
        """The files of the modules."""
        return [TESTS / self.directory / f"test_{name}.py" for name in self.modules.split()]


_LVS_CHANGES = "(an_upgrade_causes or lvs_is_taken_out)"

SUITES = {
    "lifecycle": Suite(
        "A cluster from its installation to its reset; part of `make test`",
        12,
        "lifecycle",
        artifacts=("age", "crane"),
        versions=(NEWER,),
        stop_at_failure=True,
    ),
    "laptop": Suite(
        "A stand-in for a Mac as the control machine, without root",
        5,
        "laptop",
        versions=(NEWER,),
        artifacts=("helm",),
        stop_at_failure=True,
    ),
    "lab": Suite("The lab itself, with up to 50 hosts", 6, "lab"),
    "hosts": Suite(
        "Minimal and customized hosts; networks that drop VXLAN, VRRP or the VIP", 8, "hosts", stop_at_failure=True
    ),
    "providers": Suite(
        "Stand-ins for LXC, /32 addresses, vmxnet3 and cloud-init; a VIP on a second interface",
        5,
        "providers",
        stop_at_failure=True,
    ),
    "rhel": Suite("dnf and rpm; a stand-in for Rocky Linux beside a Debian host", 8, "dnf rhel", stop_at_failure=True),
    "groups": Suite(
        "Settings by group, reservations, a second runtime, dotted names", 5, "groups", stop_at_failure=True
    ),
    "disks": Suite("Data on other disks: a restore, a missing disk, moves, reset", 7, "disks", stop_at_failure=True),
    "firewalls": Suite("A cluster behind default-deny ufw and firewalld", 8, "firewalls", stop_at_failure=True),
    "access": Suite("Unreachable hosts, sudo, jump hosts", 7, "half_made access"),
    "up": Suite(
        "Saved plans, playbooks, the lock, verify, drift, reset on five different hosts; proxies and mirrors",
        29,
        "up playbook lock drains verify drift removal images reset places",
        artifacts=("crane", "helm", "age", *VOLUMES),
    ),
    "oidc": Suite(
        "Logins through a real OIDC provider, Pod Security, the audit policy and files that flags name",
        12,
        "oidc",
        artifacts=(*VOLUMES, "kube-router"),
        packages=("libpq5",),
    ),
    "kill": Suite("`up` is killed at ten moments; etcd on five hosts of its own", 12, "kill topologies"),
    "keys": Suite(
        "Encryption keys and CAs are edited and damaged by hand; their backup is restored",
        12,
        "keys",
        artifacts=JOURNEY,
        stop_at_failure=True,
    ),
    "rotation": Suite(
        "All keys are replaced; an older backup is restored", 22, "rotation", artifacts=JOURNEY, select="not killed"
    ),
    "rotation-kill": Suite(
        "A rotation is paused, and killed at ten moments", 20, "rotation", artifacts=JOURNEY, select="killed"
    ),
    "rotation-obstacles": Suite(
        "Rotations with a frozen Secret, a company's CA and expired CAs; dedicated etcd, the registry",
        22,
        "rotation_obstacles",
        artifacts=("metrics-server", "age", *REGISTRY),
        stop_at_failure=True,
    ),
    "failover": Suite(
        "Control-plane hosts lose power; certificates are renewed and expire", 14, "ha certs", artifacts=JOURNEY
    ),
    "revocation": Suite(
        "Kubeconfigs are revoked, also without the API and across a restore", 10, "revocation", artifacts=JOURNEY
    ),
    "certificates": Suite(
        "A timer renews short certificates; CAs from a company's PKI", 12, "own_ca renewal", artifacts=JOURNEY
    ),
    "nodes": Suite("Hosts are lost, replaced, added and removed", 18, "nodes", artifacts=JOURNEY),
    "etcd": Suite(
        "etcd moves to its own hosts and back; alarms and damaged members",
        18,
        "etcd_moves role_change",
        artifacts=JOURNEY,
    ),
    "changes": Suite(
        "A running cluster gets another VIP, domain, service CIDR and endpoint mode",
        20,
        "service_ranges former_addresses changes",
        packages=("iptables",),
    ),
    "networks": Suite(
        "NetworkPolicies; a new cluster with its own CNI; a running one gets another pod CIDR and CNI",
        28,
        "policy_recipes policies pod_range own_network",
        artifacts=(*JOURNEY, "kube-router"),
        packages=("iptables",),
    ),
    "cilium": Suite(
        "Cilium without kube-proxy: tenants, repairs, a power cut, an upgrade, reset",
        15,
        "cilium",
        select="not from_flannel",
        versions=(NEWER,),
        artifacts=("helm",),
    ),
    "cilium-migration": Suite(
        "A dual-stack cluster moves from flannel to Cilium from a bundle, and leaves kube-proxy",
        21,
        "cilium",
        select="from_flannel",
        artifacts=("helm",),
    ),
    "dual-stack": Suite("Both IP families, damage to IPv6 alone, and the failover of an IPv6 VIP", 8, "dual_stack"),
    "metallb": Suite(
        "Services of type LoadBalancer in both IP families, over layer 2 and BGP",
        12,
        "metallb",
        artifacts=("helm", "kube-router", "traefik"),
    ),
    "conformance": Suite(
        "Upstream's dual-stack tests, and some of its conformance tests", 15, "conformance", artifacts=("hydrophone",)
    ),
    "kubeadm": Suite(
        "kubeadm clusters, and kubespray's layout (which needs micromamba): all variants of their journey",
        75,
        "kubeadm kubeadm_restore adopt kubeadm_single kubespray kubeadm_older",
        versions=(NEWER,),
        artifacts=("age",),
    ),
    "walk": Suite("A seeded walk over inventory changes; SEED=7 STEPS=30 for another", 25, "walk"),
    "meetings": Suite(
        "A seeded walk over interrupted operations and lost hosts; SEED=7 MEETINGS=11-25 for a part of another",
        75,
        "meetings",
        versions=(NEWER,),
        artifacts=("age",),
    ),
    "damage": Suite(
        "A seeded walk over damage by hand and edits of roles; SEED=7,8 STEPS=30 for another",
        25,
        "damage_walk",
        stop_at_failure=True,
        artifacts=JOURNEY,
    ),
    "repairs": Suite(
        "Damage to nodes and objects: `status` names each kind, and its advice repairs it",
        22,
        "repairs",
        artifacts=JOURNEY,
    ),
    "repairs-etcd": Suite(
        "The same for etcd and the API's endpoint",
        16,
        "repairs_etcd",
        select="not test_a_member_is_replaced",
        artifacts=JOURNEY,
    ),
    "repairs-members": Suite(
        "The same for etcd members that must be replaced",
        24,
        "repairs_etcd",
        select="test_a_member_is_replaced",
        artifacts=JOURNEY,
    ),
    "losses": Suite(
        "Confirmation of losses, drift in the cluster, a dead host's volumes",
        10,
        "losses",
        artifacts=(*ADDON_IMAGES, *MONITORING_IMAGES),
        stop_at_failure=True,
    ),
    "takeover": Suite(
        "Clusters and plans of the latest and the first release; backups of each release",
        25,
        "takeover_latest takeover",
        versions=(NEWER,),
        artifacts=("age",),
    ),
    "takeover-bundles": Suite("The bundle of each release installs a cluster", 8, "takeover_bundles"),
    "upgrades": Suite(
        "An upgrade, a rollback with obstacles, reboots", 14, "upgrade", versions=(NEWER,), artifacts=JOURNEY
    ),
    "away": Suite(
        "A host is drained, powered off and resumed; an upgrade without two hosts",
        14,
        "maintenance upgrade_away",
        versions=(NEWER,),
        artifacts=JOURNEY,
    ),
    "patch": Suite("OS updates of nginx and libc under probes; hooks; a killed run", 8, "patch", artifacts=JOURNEY),
    "single": Suite(
        "An upgrade and a rotation with one control-plane host", 8, "upgrade_single rotation_single", versions=(NEWER,)
    ),
    "upgrade-path": Suite(
        "Upgrades through four versions; etcd downgrades", 22, "upgrade_path etcd_versions", versions=PATH
    ),
    "backups": Suite(
        "Backups to S3, SFTP and disk, of one and three members", 22, "backup backup_members", artifacts=BACKUPS
    ),
    "restores": Suite(
        "Rehearsals and restores, also of 100 MB", 20, "rehearsal restore backup_load", artifacts=(*BACKUPS, *REGISTRY)
    ),
    "continuous": Suite(
        "Continuous backups: any moment, gaps, an absent target",
        22,
        "continuous bad_day",
        artifacts=(*VOLUMES, *BACKUPS),
    ),
    "objects": Suite(
        "Restores of namespaces, volumes and the inventory",
        22,
        "objects control_machine volumes",
        artifacts=(*JOURNEY, *BACKUPS),
        packages=("postgresql",),
    ),
    "history": Suite(
        "Backups through NOSPACE, a rotation, an upgrade and a recovery restore onto bare hosts; dedicated etcd",
        50,
        "backup_dedicated backup_history",
        versions=(NEWER,),
        artifacts=(*VOLUMES, *BACKUPS),
    ),
    "total-loss": Suite(
        "All hosts are lost under writes, five times", 20, "drills_total_loss", artifacts=(*VOLUMES, *BACKUPS)
    ),
    "recover": Suite("Recovery from a surviving etcd member", 20, "recover recover_dedicated", artifacts=JOURNEY),
    "defrag": Suite("Defragmentation by command and timer; a real NOSPACE", 12, "etcd_maintenance", artifacts=JOURNEY),
    "addons": Suite(
        "Add-ons, Helm charts, tenants, autoscaling; a KMS plugin",
        25,
        "addons charts tenants scaling kms",
        artifacts=(*JOURNEY, *ADDON_IMAGES, "kube-router"),
    ),
    "ecosystem": Suite(
        "The differences from kubeadm; DNS, tokens, Prometheus, host software, a cloud controller",
        29,
        "differences workload_settings host_software cloud",
        artifacts=JOURNEY,
    ),
    "ingress": Suite(
        "Traefik serves while its pods move and during an upgrade",
        14,
        "traefik_binary traefik",
        versions=(NEWER,),
        artifacts=(*ADDON_IMAGES, "kube-router"),
    ),
    "monitoring": Suite(
        "Metrics, alerts and logs", 15, "gathering pages", artifacts=(*ADDON_IMAGES, *MONITORING_IMAGES)
    ),
    "alert-rules": Suite("Each alerting rule, without a cluster", 3, "alert_rules", artifacts=("vmalert-tool",)),
    "alerts": Suite(
        "Outages reach a webhook while they last", 25, "outage_alerts", select="not test_a_drill", artifacts=ALERTS
    ),
    "alerts-drills": Suite("Drills measure their alerts", 12, "outage_alerts", select="test_a_drill", artifacts=ALERTS),
    "platform-monitoring": Suite(
        "Monitoring beside logs and an ingress; a full disk, a proxy", 20, "platform_monitoring", artifacts=PLATFORM
    ),
    "isolation": Suite("A tenant's member tries the other tenant and the add-ons", 12, "isolation", artifacts=PLATFORM),
    "registry": Suite("The cluster's own image registry", 12, "registry", artifacts=REGISTRY),
    "host-variants": Suite(
        "Debian 13 with systemd-networkd; low ports; a user's authorizer hangs", 6, "host_variants", artifacts=REGISTRY
    ),
    "pinned": Suite(
        "The registry and backups move from the distribution's packages to pinned binaries",
        8,
        "pinned_binaries",
        artifacts=(*BACKUPS, *REGISTRY),
        stop_at_failure=True,
    ),
    "offline": Suite(
        "An air-gapped installation and upgrade from bundles",
        18,
        "offline",
        versions=(NEWER,),
        artifacts=("metrics-server", "traefik", "age", *REGISTRY),
    ),
    "drills": Suite("Each drill passes", 28, "drills", artifacts=JOURNEY, select="test_it_passes"),
    "applications": Suite(
        "What pods see of dead hosts, hung daemons and a failed agent; fencing",
        16,
        "pod_probes hangs agent fence",
        artifacts=JOURNEY,
    ),
    "timing": Suite(
        "No node turns NotReady in stalls of etcd, a rotation and an upgrade",
        25,
        "timing",
        versions=(NEWER,),
        artifacts=JOURNEY,
    ),
    "drills-safety": Suite(
        "Drills that are refused, killed or interrupted; quorum loss",
        14,
        "drills",
        artifacts=JOURNEY,
        select="not test_it_passes",
    ),
    "drills-fail": Suite("Each drill can fail", 25, "drills_fail", artifacts=JOURNEY),
    "drills-tier": Suite("Drills with load-balancer hosts", 20, "drills_tier", artifacts=("age",)),
    "schedules": Suite("Scheduled rehearsals and drills on an operations host", 10, "schedules", artifacts=("age",)),
    "load-balancers": Suite(
        "Two load balancers: applications, a power cut, an upgrade",
        15,
        "load_balancers upgrade_tier",
        versions=(NEWER,),
    ),
    "arm64": Suite(
        "An amd64 control plane, an emulated arm64 worker and a dnf worker are upgraded and verified",
        50,
        "arm64",
        versions=(NEWER,),
        packages=("qemu-system-arm", "gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross"),
        stop_at_failure=True,
    ),
    "lvs-nat": Suite(
        "LVS with NAT on virtual machines", 22, "mixed_lab", select=f"[nat] and not {_LVS_CHANGES}", packages=QEMU
    ),
    "lvs-dr": Suite("LVS with direct routing", 22, "mixed_lab", select=f"[dr] and not {_LVS_CHANGES}", packages=QEMU),
    "lvs-changes": Suite(
        "An upgrade and a rollback behind LVS; from LVS to Nginx and back",
        26,
        "mixed_lab",
        select=_LVS_CHANGES,
        versions=(NEWER,),
        packages=QEMU,
    ),
    "vagrant": Suite(
        "The Vagrantfile's larger topologies boot", 11, "validate topologies", directory="vagrant", packages=VAGRANT
    ),
    "vagrant-up": Suite(
        "A cluster on Vagrant's machines", 22, "cluster", select="not verify", directory="vagrant", packages=VAGRANT
    ),
    "vagrant-hosts": Suite(
        "`verify --hosts-only` on them", 28, "cluster", select="hosts-only", directory="vagrant", packages=VAGRANT
    ),
    "vagrant-live": Suite(
        "`verify --live-only` on them", 23, "cluster", select="live-only", directory="vagrant", packages=VAGRANT
    ),
}


@dataclass(frozen=True, slots=True)
class Journey:
    """Modules that run in order on one cluster. Of `a|b` in its `route`, the seed draws one."""

    summary: str
    minutes: int
    route: str

    @property
    def parts(self) -> list[str]:
        return self.route.replace("|", " ").split()

    def draw_parts(self, seed: str) -> list[str]:
        return [random.Random(f"{seed}/{choice}").choice(choice.split("|")) for choice in self.route.split()]

    def as_suite(self, parts: list[str]) -> Suite:
        """Return these parts as one suite, which needs what their own suites need."""
        own = [suite for suite in SUITES.values() if not set(parts).isdisjoint(suite.modules.split())]
        needs = {
            key: tuple(dict.fromkeys(item for suite in own for item in getattr(suite, key)))
            for key in ("versions", "artifacts", "packages")
        }
        return Suite(self.summary, self.minutes, " ".join(parts), **needs)


JOURNEYS = {
    "journey-hosts": Journey(
        "Hosts are patched, upgraded, replaced, added and removed",
        45,
        "patch upgrade|upgrade_away maintenance|etcd_moves nodes upgrade_single|takeover_latest",
    ),
    "journey-keys": Journey(
        "Keys are revoked, rotated, renewed and damaged", 25, "revocation rotation certs|renewal|keys rotation_single"
    ),
    "journey-repairs": Journey(
        "Nodes and etcd are damaged, repaired, recovered and restored",
        35,
        "ha|etcd_maintenance repairs recover repairs_etcd",
    ),
    "journey-backups": Journey(
        "Applications, volumes and the whole cluster come back from the backups of bad days",
        45,
        "objects|backup_dedicated volumes|continuous|bad_day|drills_total_loss|control_machine backup_history",
    ),
    "journey-drills": Journey(
        "Hosts die, daemons hang and etcd stalls: pods, drills, fencing and alerts",
        45,
        "drills pod_probes hangs agent fence drills_fail timing outage_alerts drills_tier|schedules|alert_rules",
    ),
    "journey-kubeadm": Journey(
        "A kubeadm cluster is discovered, restored, recovered, adopted and upgraded",
        45,
        "kubeadm kubeadm_restore adopt kubeadm_single|kubespray|kubeadm_older",
    ),
    "journey-addons": Journey(
        "The differences from kubeadm; DNS, tokens, policies, add-ons and pod networks under applications",
        45,
        "differences workload_settings policy_recipes host_software|kms addons|charts|tenants|policies|scaling"
        " pod_range|own_network|dual_stack|metallb|traefik|isolation cloud",
    ),
}

BEFORE_A_RELEASE = (
    *JOURNEYS,
    "takeover",
    "takeover-bundles",
    "lvs-nat",
    "lvs-dr",
    "vagrant-up",
    "arm64",
    "conformance",
)
