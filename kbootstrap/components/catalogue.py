"""The table that maps the component names used in playbooks to the functions that return their steps."""

from collections.abc import Mapping
from types import MappingProxyType

from kbootstrap.components.agent import zipapp
from kbootstrap.components.binaries import control_plane_binaries, node_binaries
from kbootstrap.components.cluster.additions import custom_objects, inventory_objects, pod_network
from kbootstrap.components.cluster.admin import admin
from kbootstrap.components.cluster.charts import charts
from kbootstrap.components.cluster.cordons import cordons
from kbootstrap.components.cluster.core_addons import coredns, kubeadm_dns, kubeadm_proxy, rbac
from kbootstrap.components.cluster.node_labels import node_labels
from kbootstrap.components.cluster.registrations import node_cidrs, registrations
from kbootstrap.components.cluster.renewal import certificate_renewal
from kbootstrap.components.cluster.service_cidrs import service_cidrs
from kbootstrap.components.cluster.volume_backup import volume_backup
from kbootstrap.components.context import Component
from kbootstrap.components.control_plane.kube_apiserver import kube_apiserver, token_issuer
from kbootstrap.components.control_plane.kube_controller_manager import kube_controller_manager, node_monitor
from kbootstrap.components.control_plane.kube_scheduler import kube_scheduler
from kbootstrap.components.control_plane.pki import key_files
from kbootstrap.components.disks import disks, etcd_disk, node_disks
from kbootstrap.components.endpoint.edge import edge
from kbootstrap.components.endpoint.health import node_watch
from kbootstrap.components.endpoint.keepalived import keepalived
from kbootstrap.components.endpoint.lvs import lvs, vip_cleanup
from kbootstrap.components.endpoint.nginx import nginx
from kbootstrap.components.endpoint.upstreams import apiserver_upstreams
from kbootstrap.components.etcd.alarms import disarm_alarms
from kbootstrap.components.etcd.backup import backup
from kbootstrap.components.etcd.defrag import scheduled_defrag
from kbootstrap.components.etcd.joining import member
from kbootstrap.components.etcd.leaving import failed_member, former_member
from kbootstrap.components.etcd.snapshot import snapshot
from kbootstrap.components.footprint import ALL_UNITS, cleanup
from kbootstrap.components.host.firewall import firewall, firewall_cleanup
from kbootstrap.components.host.needrestart import exempt_services
from kbootstrap.components.host.packages import packages
from kbootstrap.components.host.system import host, reboot
from kbootstrap.components.monitoring.agents import monitoring_agents
from kbootstrap.components.monitoring.watchdog import AGENT_UNITS, watchdog
from kbootstrap.components.node.cni_migration import cni_migration
from kbootstrap.components.node.containerd import containerd
from kbootstrap.components.node.flannel import flannel
from kbootstrap.components.node.images import images
from kbootstrap.components.node.kube_proxy import kube_proxy
from kbootstrap.components.node.kubelet import kubelet
from kbootstrap.components.node.network_policies import network_policies
from kbootstrap.components.node.pod_cidr_migration import pod_cidr_migration
from kbootstrap.components.registry.images import registry_images
from kbootstrap.components.registry.registry import registry

COMPONENTS: Mapping[str, Component] = MappingProxyType(
    {
        "host": host,
        "disks": disks,
        "etcd-disk": etcd_disk,
        "node-disks": node_disks,
        "firewall": firewall,
        "firewall-cleanup": firewall_cleanup,
        "pki": key_files,
        "packages": lambda ctx: [
            *exempt_services(ctx, set(ALL_UNITS).difference(AGENT_UNITS)),
            *packages(ctx),
            zipapp(),
        ],
        "etcd": member,
        "etcd-alarms": disarm_alarms,
        "etcd-defrag": scheduled_defrag,
        "failed-etcd-member": failed_member,
        "former-etcd-member": former_member,
        "snapshot": snapshot,
        "backup": backup,
        "volume-backup": volume_backup,
        "control-plane-binaries": control_plane_binaries,
        "admin": admin,
        "kube-apiserver": kube_apiserver,
        "token-issuer": token_issuer,
        "kube-controller-manager": kube_controller_manager,
        "node-monitor": node_monitor,
        "kube-scheduler": kube_scheduler,
        "edge": edge,
        "nginx": nginx,
        "apiserver-upstreams": apiserver_upstreams,
        "apiserver-watch": node_watch,
        "keepalived": keepalived,
        "lvs": lvs,
        "registry": registry,
        "registry-images": registry_images,
        "vip-cleanup": vip_cleanup,
        "cleanup": cleanup,
        "node-binaries": node_binaries,
        "monitoring-agents": monitoring_agents,
        "watchdog": watchdog,
        "certificate-renewal": certificate_renewal,
        "containerd": containerd,
        "images": images,
        "kubelet": kubelet,
        "kube-proxy": kube_proxy,
        "kubeadm-proxy": kubeadm_proxy,
        "flannel": flannel,
        "pod-cidr-migration": pod_cidr_migration,
        "cni-migration": cni_migration,
        "network-policies": network_policies,
        "service-cidrs": service_cidrs,
        "rbac": rbac,
        "registrations": registrations,
        "node-cidrs": node_cidrs,
        "node-labels": node_labels,
        "cordons": cordons,
        "reboot": reboot,
        "kubeadm-dns": kubeadm_dns,
        "coredns": coredns,
        "pod-network": pod_network,
        "inventory-objects": inventory_objects,
        "charts": charts,
        "custom-objects": custom_objects,
    }
)
