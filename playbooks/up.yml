# What `kbootstrap up` does, top to bottom. A phase starts on a host as soon as that host has finished `after`
# and all hosts have finished `after_all`; phases that do not wait for each other run side by side. Where a `rolling`
# phase meets hosts that serve, it goes host by host, inside the guards of `around` and through the `gates`.
name: up
description: from whatever the hosts are to the cluster of the inventory
phases:
  - phase: keys                 # first of all: what signs everything else must be safe on every control-plane host
    components: [authorities]
    after_all: []

  - phase: leftovers            # nodes that a run before this one took out, and did not put back
    hosts: first-control-plane
    components: [registrations]
    after_all: []

  - phase: prepare              # kernel modules, sysctls, name resolution, limits
    components: [host]
    after_all: [keys]

  - phase: etcd-failed          # unhealthy members on hosts without the etcd role: they would keep new ones out
    components: [failed-etcd-member]
    after_all: []
    rolling: true
    around: [etcd-member-removed]

  - phase: etcd                 # new members join one at a time: etcd admits only one learner
    hosts: etcd
    components: [etcd]
    after: [prepare]
    after_all: [etcd-failed]
    rolling: true
    last: etcd-leader
    around: [apiserver-away]
    checks: [etcd-serving]
    gates: [etcd-replicating]

  - phase: etcd-alarms          # once every member runs with the new quota
    hosts: etcd
    components: [etcd-alarms]
    after_all: [etcd]
    checks: [etcd-healthy]

  - phase: packages             # before the binaries of nodes: dpkg waits for the disk at every step
    components: [packages]
    after: [prepare]

  - phase: backup               # of etcd and the keys, where the inventory wants it
    hosts: etcd
    components: [backup]
    after: [etcd, packages]

  - phase: deliver-control-plane # its binaries, beside etcd and the packages
    hosts: control-plane
    components: [control-plane-binaries]
    after: [prepare]

  - phase: apiservers
    hosts: control-plane
    components: [admin, kube-apiserver]
    after: [deliver-control-plane, packages] # the check needs curl
    after_all: [etcd, etcd-alarms]
    rolling: true
    around: [out-of-balancers]
    checks: [apiserver-ready]
    gates: [etcd-in-step]

  - phase: token-issuer         # of a new domain, and a new encryption key: when every apiserver accepts them
    hosts: control-plane
    components: [token-issuer]
    after_all: [apiservers]
    rolling: true
    around: [out-of-balancers]
    checks: [apiserver-ready]
    gates: [etcd-in-step]

  - phase: etcd-former          # the other members on hosts without the role, once no apiserver uses them
    components: [former-etcd-member]
    after_all: [backup, apiservers, token-issuer]
    rolling: true
    last: etcd-leader
    around: [etcd-member-removed]
    checks: [etcd-in-step]

  - phase: endpoint             # nginx, keepalived: the one address of the API
    hosts: node
    components: [nginx, keepalived, lvs]
    after: [packages]
    rolling: true
    newcomers: last             # who holds the VIP must know them, or they would not hear of it and take it as well
    last: vip-holder            # the VIP moves once, and does not come back
    around: [out-of-lvs]

  - phase: registry             # for images, behind the endpoint
    hosts: control-plane
    components: [registry]
    after: [packages, apiservers]
    rolling: true

  - phase: load-balancers       # when those whom they forward to are ready for it
    hosts: load-balancer
    components: [edge, nginx, keepalived, lvs]
    after: [packages]
    after_all: [endpoint]
    rolling: true
    newcomers: last
    last: vip-holder

  - phase: registry-images      # those of the inventory's manifests and charts that came in a bundle
    hosts: first-control-plane
    components: [registry-images]
    after_all: [registry, endpoint, load-balancers]

  - phase: returns              # of apiservers that a run before this one left out of proxies
    components: [returned-apiservers]
    after_all: [apiservers, endpoint, load-balancers]

  - phase: release              # the VIP, where load balancers handed connections on unchanged and no longer do
    hosts: control-plane
    components: [retired-address]
    after_all: [load-balancers]

  - phase: vip                  # before nodes depend on it: a network may drop VRRP, or an address that moves
    hosts: first-control-plane
    checks: [vip-held]
    when_changed: [endpoint, load-balancers, nodes]
    after_all: [apiservers, endpoint, load-balancers, release]

  - phase: services             # to another range, when every apiserver has it and before pods are told of it
    hosts: first-control-plane
    components: [service-ranges]
    after: [endpoint]
    after_all: [apiservers, token-issuer, release]

  - phase: controllers          # controller-manager and scheduler: they reach the API as kubelets do
    hosts: control-plane
    components: [kube-controller-manager, kube-scheduler]
    after: [apiservers, endpoint]
    after_all: [release]
    rolling: true
    last: controllers-leader
    gates: [controllers-healthy, controllers-led]

  - phase: deliver              # binaries of the nodes: after those of the control plane, which has more to do
    hosts: node
    components: [node-binaries]
    after: [packages, deliver-control-plane]

  - phase: runtime
    hosts: node
    components: [containerd]
    after: [deliver]
    after_all: [leftovers]
    rolling: true
    batched: true
    around: [no-new-failures]
    gates: [node-ready]

  - phase: images               # on all nodes at once: nobody feels it
    hosts: node
    components: [images]
    after: [runtime]

  - phase: nodes
    hosts: node
    components: [kubelet, kube-proxy, flannel]
    after: [images, endpoint]
    after_all: [apiservers, release, vip, services]
    rolling: true
    batched: true
    around: [no-new-failures]
    gates: [kubelet-healthy, node-ready]

  - phase: reports              # metrics and logs, to the add-ons that gather them
    components: [reports]
    after: [packages]
    after_all: [nodes]

  - phase: retire               # what ran on a host by an earlier inventory, when no daemon goes through it any more
    components: [retired-ways]
    after_all: [controllers, nodes]

  - phase: cluster              # objects in the cluster: rights, DNS
    hosts: first-control-plane
    components: [rbac, coredns]
    after: [endpoint]
    after_all: [apiservers, release, services]

  - phase: policies             # of the network, where the inventory has the add-on that enforces them
    hosts: node
    components: [network-policies]
    after_all: [nodes, cluster]
    checks: [policies-enforced]

  - phase: labels               # roles, labels and taints, and an end to cordons, of nodes that are about to register
    hosts: first-control-plane
    components: [node-ranges, node-labels, cordons]
    after: [endpoint]
    after_all: [apiservers, release, nodes]

  - phase: pods                 # their addresses, where the inventory has another range for them: nodes leave the former
    hosts: node
    components: [new-range]
    after_all: [controllers, nodes, cluster, labels]
    rolling: true
    batched: true
    around: [no-new-failures, drained, registered-anew]
    gates: [kubelet-healthy, node-ready]

  - phase: own-network          # where the inventory has another pod network than flannel: nodes leave flannel
    hosts: node
    components: [own-network]
    after_all: [pods]
    rolling: true
    batched: true
    around: [no-new-failures, drained]
    gates: [kubelet-healthy, node-ready]

  - phase: ready
    hosts: first-control-plane
    checks: [endpoint-ready, nodes-ready, dns-ready]
    after_all: [etcd-former, nodes, controllers, cluster, labels, policies, retire, returns, pods, own-network]
    always: true

  - phase: addons               # what the inventory adds to the cluster
    hosts: first-control-plane
    components: [inventory-objects, charts, custom-objects]
    checks: [addons-ready]
    always: true
    after_all: [ready, registry-images]
