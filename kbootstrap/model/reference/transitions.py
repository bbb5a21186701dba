"""The effect of changing each inventory key in a running cluster."""

from collections.abc import Mapping

from kbootstrap.model.sections.addons import known_addons
from kbootstrap.model.sections.address_pools import AddressPool, BgpPeer

_ADDON_KEYS = " ".join(
    f"addons.{name}{key}"
    for name, addon in known_addons().items()
    for key in (
        *("", ".secrets.env", ".secrets.file", ".instances"),
        *(f".{key}" for key in addon.settings),
        *(f".instances.{key}" for key in addon.instances),
        *(f".pools.{key}" for key in AddressPool.model_fields),
        *(f".peers.{key}" for key in BgpPeer.model_fields),
    )
    if not addon.service
)

TRANSITIONS: Mapping[str, str] = frozendict(
    {
        key: transition
        for transition, keys in {
            "nothing changes on the hosts": """
                apiVersion hosts.vars groups.vars network.hosts drills
                drills.production drills.probe_rates
                drills.probe_rates.control drills.probe_rates.worker power power.turn_off
                drills.urls drills.urls.url drills.urls.budget_seconds power.status
                power.turn_on power.sysrq upgrades upgrades.batch upgrades.pause_seconds
                upgrades.topology_key
                upgrades.max_failures upgrades.drain_seconds timeouts.connect_seconds
                host.max_clock_skew_seconds certificates charts.wait charts.timeout_seconds
            """,
            "used from the next run on": """
                ssh ssh.user ssh.port ssh.identity_file ssh.agent ssh.config_file ssh.known_hosts ssh.host_keys
                ssh.jump ssh.sudo ssh.sudo_password groups.ssh hosts.ssh hosts.ssh_address artifacts artifacts.source
                artifacts.mirror artifacts.delivery artifacts.servers artifacts.packages artifacts.images
                artifacts.allow_next_minor verify verify.tests
                hooks hooks.before_host hooks.before_host.run hooks.before_host.where hooks.before_host.timeout_seconds
                hooks.after_host hooks.after_host.run hooks.after_host.where hooks.after_host.timeout_seconds
            """,
            "takes effect without a restart": """
                host host.manage_hosts_file host.journal_max_use host.swap host.selinux etcd.defrag
                host.firewall host.firewall_clients network.cni_ports certificates.auto_renew
                etcd.defrag.schedule etcd.defrag.min_unused_percent etcd.defrag.min_unused_bytes
            """,
            "set on serving hosts in the batches of `upgrades.batch`; no daemon restarts": "host.sysctls",
            "new ones are installed; removed ones stay on the hosts": "host.packages",
            "new ones are loaded or started; removed ones stay until the next boot": "host.modules host.services",
            "written or removed on all hosts at once; no daemon restarts": """
                host.files host.files.source host.files.content host.files.mode host.files.secret
            """,
            "applies only to what is created afterward": """
                certificates.ca_days certificates.days certificates.renew_before_days network.node_prefix
                authentication.issuers.scopes authentication.issuers.kubelogin_args
            """,
            "a renewed certificate is installed, host by host; another key needs `rotate`": """
                certificates.ca certificates.ca.certificate certificates.ca.key certificates.etcd_ca
                certificates.front_proxy_ca
            """,
            "etcd members restart, one at a time": """
                etcd etcd.heartbeat_ms etcd.election_ms etcd.quota_bytes etcd.auto_compaction etcd.extra_args
                etcd.environment
            """,
            "etcd's data is moved, one member at a time": "host.disks.etcd",
            "each node is drained, and its data is moved": "host.disks.containerd host.disks.kubelet",
            "apiservers restart, one at a time": """
                kube_apiserver kube_apiserver.extra_sans kube_apiserver.extra_args kube_apiserver.environment
                kube_apiserver.audit_log_days kube_apiserver.encryption kube_apiserver.shutdown_delay_seconds
                kube_apiserver.audit_policy kube_apiserver.pod_security kube_apiserver.admission_plugins
                kube_apiserver.files kube_apiserver.secret_files network.node_ports authentication
                authentication.issuers authentication.issuers.url authentication.issuers.client_id
                authentication.issuers.audiences authentication.issuers.ca_file authentication.issuers.required_claims
                authentication.issuers.username_claim authentication.issuers.username_prefix
                authentication.issuers.groups_claim authentication.issuers.groups_prefix kube_apiserver.anonymous_paths
            """,
            "apiservers restart twice; the former issuer must stay listed until no pod has its tokens": """
                service_accounts service_accounts.issuers
            """,
            "applies to the next `rotate service-account`": "service_accounts.key_type",
            "CoreDNS's pods are replaced; no query fails": """
                dns dns.records dns.stub_zones dns.upstream_servers dns.plugins dns.replicas dns.port dns.resources
                dns.resources.requests dns.resources.limits
            """,
            "apiservers restart up to twice, one at a time; `rotate encryption` rewrites existing Secrets": """
                kube_apiserver.kms kube_apiserver.kms.apiVersion kube_apiserver.kms.name kube_apiserver.kms.endpoint
                kube_apiserver.kms.timeout
            """,
            "controller-managers and schedulers restart, one at a time": """
                kube_controller_manager kube_controller_manager.extra_args kube_scheduler kube_scheduler.extra_args
                kube_controller_manager.files kube_controller_manager.secret_files kube_scheduler.files
                kube_scheduler.secret_files
            """,
            "kubelets restart, node by node; pods keep running": """
                kubelet kubelet.reserve kubelet.config kubelet.extra_args kubelet.files kubelet.secret_files
            """,
            "kubelets and controller-managers restart, one at a time; pods keep running": "failover failover.timing",
            "kube-proxy restarts, node by node; connections stay open": "kube_proxy kube_proxy.config",
            "node by node (to none: all at once); each refuses new connections to Services for up to a second": """
                kube_proxy.mode
            """,
            "containerd restarts, node by node; pods keep running": """
                containerd.restrict_oom_score_adj containerd.default_runtime containerd.runtimes
                containerd.runtimes.type containerd.runtimes.binary containerd.runtimes.options
                containerd.runtimes.config
            """,
            "the RuntimeClass is created or deleted": "containerd.runtimes.runtime_class",
            "containerd restarts, node by node, and so do apiservers with an OIDC issuer; pods keep running": """
                proxy proxy.http proxy.https proxy.no_proxy
                proxy.username proxy.password proxy.password.env proxy.password.file
            """,
            "containerd reads it at the next pull": """
                containerd.registries containerd.registries.mirrors containerd.registries.ca_file
                containerd.registries.username containerd.registries.password_file containerd.registries.insecure
            """,
            "all daemons restart, host by host": "systemd systemd.limit_nofile timeouts timeouts.scale",
            "keepalived reloads; the VIP may move to another host": """
                keepalived keepalived.router_id keepalived.advert_interval keepalived.interface load_balancer
                load_balancer.preferred load_balancer.instances load_balancer.instances.vip
                load_balancer.instances.preferred load_balancer.instances.router_id
            """,
            "connections to the API's VIP end, and new ones may fail until all control-plane hosts have changed": """
                load_balancer.lvs load_balancer.lvs.method
            """,
            "proxies reload; connections stay open": """
                load_balancer.lvs.scheduler
                load_balancer.lvs.persistence_seconds load_balancer.lvs.connection_sync ingress_controllers
                ingress_controllers.node_port ingress_controllers.protocol ingress_controllers.tls_node_port
                applications.certificate applications.key applications.port applications.backend applications.redirect
                applications.websockets applications.body_size applications.timeout_seconds
                applications.headers applications.acme_solver
            """,
            "proxies reload; Traefik's pods are replaced if it changes whom they believe or refuse": """
                applications applications.protocol applications.server_names applications.node_port
                applications.ingress applications.allowed_sources
            """,
            "the registry restarts, host by host; its images are kept": "registry registry.port",
            "the next request needs the new credentials": "registry.users registry.users.file",
            "the next run with a bundle delivers them": "registry.images",
            "objects are applied, changed and deleted in the cluster": f"addons manifests {_ADDON_KEYS}",
            "objects are applied and deleted to match": "manifests.path manifests.url manifests.sha256",
            "its objects are deleted and recreated in the new namespace": "manifests.namespace",
            "Helm installs, upgrades or uninstalls the release": """
                charts charts.chart charts.repository charts.version charts.namespace charts.values charts.values_files
            """,
            "takes effect immediately; running pods are unchanged": """
                tenants tenants.quota tenants.defaults tenants.defaults.requests tenants.defaults.limits
                tenants.access tenants.access.admin tenants.access.edit tenants.access.view tenants.pod_security
                tenants.namespaces.quota tenants.namespaces.defaults tenants.namespaces.access
                tenants.namespaces.pod_security tenants.hostnames authentication.admins
                service_accounts.public_discovery
            """,
            "a removed namespace stays in the cluster, with its contents": "tenants.namespaces",
            "set on the node; running pods stay": "groups.labels groups.taints hosts.labels hosts.taints",
            "hosts gain or lose the roles, labels and taints of the group": "groups groups.hosts",
            "applies from the next backup on": """
                registry.backup
                backup backup.schedule backup.recipients backup.targets backup.targets.type backup.targets.path
                backup.targets.options backup.targets.secrets backup.targets.secrets.file backup.targets.known_hosts
                backup.keep backup.keep.last backup.keep.hourly backup.keep.daily backup.keep.weekly backup.keep.monthly
                backup.keep.changes_hours backup.continuous backup.signers
                backup.volumes backup.targets.volume_account backup.targets.volume_account.options
                backup.targets.volume_account.secrets backup.targets.volume_account.secrets.file
                backup.targets.append_only backup.targets.prune_account backup.targets.prune_account.options
                backup.targets.prune_account.secrets backup.targets.prune_account.secrets.file
                backup.keep.changes_gib backup.keep.protected_days
                backup.upload backup.bandwidth backup.on_failure backup.metrics
            """,
            "flanneld restarts, host by host; running pods keep their MTU": "flannel flannel.mtu",
            "flanneld restarts, host by host; leaving wireguard cuts cross-node pod traffic": "flannel.backend",
            "flanneld restarts, host by host; each node's tunnels are down meanwhile": "flannel.wireguard_port",
            "cross-node pod traffic fails until all nodes have it, unless `backend` is host-gw": "flannel.port",
            "Cilium restarts; cross-node pod traffic fails until all nodes have it": """
                addons.cilium.port addons.cilium.native_routing
            """,
            "kube-router starts or stops on all nodes": "addons.network-policies network.enforces_policies",
            "Cilium restarts; open connections to Services may break": "addons.cilium.replace_kube_proxy",
            "`kbootstrap upgrade` changes it": "cluster.kubernetes",
            "etcd, containerd … restart, host by host": "artifacts.versions",
            "needs `up --rename-from OLD`; backups continue under the new name": "cluster.name",
            "a new host joins; `kbootstrap node remove` removes one": "hosts",
            "`kbootstrap node replace` changes a host's address": "hosts.address",
            "the host gets what the new role needs; nodes leave by `node remove`": "hosts.roles groups.roles",
            "see its keys": "host.disks cluster cluster.endpoint containerd network",
            "as at the top level, on these hosts only": """
                groups.kubelet groups.containerd groups.host hosts.kubelet hosts.containerd hosts.host
            """,
            "move the old value to `former_vips`": "cluster.endpoint.vip",
            "the API is no longer served there": "cluster.endpoint.former_vips",
            "immutable after the cluster is created": "cluster.endpoint.apiserver_port network.allocate_node_cidrs",
            "only with `address`, and the apiservers' port in `apiserver_port`; host by host": "cluster.endpoint.port",
            "only `adopt` may remove it": "cluster.managed_by",
            "daemons switch to it, host by host": "cluster.endpoint.mode",
            "daemons switch to it; until then, keep the old value in `kube_apiserver.extra_sans`": """
                cluster.endpoint.address
            """,
            "move the old value to `former_services`; IPv6 cannot be added, changed or removed": "network.services",
            "the API and DNS are no longer served there": "network.former_services",
            "move the old value to `former_domains`": "network.domain",
            "unless it grows, move the old value to `former_pods`; IPv6 stays as it was created": "network.pods",
            "move the old value to `former_cni`": "network.cni",
            "flannel stops on all nodes": "network.former_cni",
            "controller-managers allocate node CIDRs again": "network.former_pods",
            "names and tokens of that domain are no longer accepted": "network.former_domains",
        }.items()
        for key in keys.split()
    }
)
"""Indexed by the key's dotted path, without user-chosen names."""
