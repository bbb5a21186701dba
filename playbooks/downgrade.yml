# The phases of `kbootstrap upgrade` for a rollback (`--back`): those of upgrade.yml, but components that must not be
# newer than an apiserver are downgraded before the apiservers. etcd is last, if the inventory changes its version.
name: downgrade
description: back to an earlier version of Kubernetes, without a failed request
phases:
  - phase: leftovers            # clean up after an interrupted run
    hosts: first-control-plane
    components: [registrations, cordons]

  - phase: well                 # health check: an upgrade does not fix an unhealthy cluster
    hosts: control-plane
    checks: [etcd-in-step, apiserver-well]
    always: true

  - phase: backup
    hosts: etcd
    components: [snapshot]
    ahead: true

  - phase: prepare
    components: [authorities, host, packages]

  - phase: endpoint
    components: [edge, nginx, keepalived, lvs]
    rolling: true
    around: [out-of-lvs]

  - phase: deliver-control-plane # binaries, to all hosts at once; not used yet
    hosts: control-plane
    components: [control-plane-binaries]
    gentle: true

  - phase: deliver
    hosts: node
    components: [node-binaries]
    gentle: true

  - phase: workers              # kubelets first: a kubelet must not be newer than an apiserver
    hosts: plain-worker
    components: [containerd, images, kubelet, kube-proxy, flannel]
    rolling: true
    batched: true
    around: [no-new-failures, drained]
    gates: [kubelet-healthy, node-ready]

  - phase: control-plane-nodes  # kubelets here too, before the apiservers
    hosts: control-plane
    components: [containerd, images, kubelet, kube-proxy, flannel]
    rolling: true
    around: [no-new-failures, drained]
    gates: [kubelet-healthy, node-ready]

  - phase: controllers          # controller-manager and scheduler
    hosts: control-plane
    components: [kube-controller-manager, kube-scheduler]
    rolling: true
    last: controllers-leader
    gates: [controllers-healthy, controllers-led]

  - phase: apiservers
    hosts: control-plane
    components: [admin, kube-apiserver]
    rolling: true
    around: [out-of-balancers]
    checks: [apiserver-ready]
    gates: [etcd-in-step]

  - phase: etcd                 # if its version changes
    hosts: etcd
    components: [etcd]
    rolling: true
    last: etcd-leader
    around: [apiserver-away]
    checks: [etcd-healthy]
    gates: [etcd-in-step]

  - phase: returns              # re-add apiservers that an earlier run left out of the proxies
    components: [returned-apiservers]

  - phase: cluster              # cluster objects: RBAC, DNS, labels
    hosts: first-control-plane
    components: [rbac, coredns, node-labels]

  - phase: backups              # update the backup tools and the version that backups record
    hosts: etcd
    components: [backup]

  - phase: ready
    hosts: first-control-plane
    checks: [endpoint-ready, nodes-ready, dns-ready]
    always: true

  - phase: addons               # the inventory's add-ons
    hosts: first-control-plane
    components: [inventory-objects, charts, custom-objects]
    checks: [addons-ready]
    always: true
