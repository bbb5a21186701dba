# The last phases of `kbootstrap node resume`. They follow those of up.yml, which start the daemons that `node drain`
# stopped. Only then may the host take a VIP, and only after the last phase is its node uncordoned.
name: resume
description: the gates that a host must pass before it returns to service
phases:
  - phase: etcd-gates
    hosts: etcd
    checks: [etcd-healthy]
    always: true

  - phase: control-plane-gates
    hosts: control-plane
    checks: [apiserver-ready, controllers-healthy]
    always: true

  - phase: node-gates
    hosts: node
    checks: [kubelet-healthy, boot-id-reported, node-ready]
    always: true

  - phase: vips
    components: [keepalived]

  - phase: load-balancer-gates
    hosts: load-balancer
    checks: [balancer-ready]
    always: true
