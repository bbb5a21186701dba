# The phases of `kbootstrap reboot`, in order. Hosts reboot one at a time (workers in batches of `--batch`). Each is
# first drained, releases its VIPs and, on the control plane, is removed from the proxies. The next host reboots only
# after the previous one is serving again. A host is rebooted if the run has marked it, or if its
# packages require a reboot.
name: reboot
description: reboots hosts one at a time, without downtime
phases:
  - phase: leftovers            # clean up after an interrupted run
    hosts: first-control-plane
    components: [registrations, cordons]

  - phase: well
    hosts: control-plane
    checks: [etcd-in-sync, apiserver-ready]
    always: true

  - phase: returns              # re-add apiservers that an earlier run left out of the proxies
    components: [apiserver-upstreams]

  - phase: etcd-hosts
    hosts: plain-etcd
    components: [reboot]
    rolling: true
    last: etcd-leader
    guards: [smoke-test]
    checks: [etcd-healthy]
    gates: [etcd-in-sync]

  - phase: control-plane
    hosts: control-plane
    components: [reboot]
    rolling: true
    last: etcd-leader
    guards: [no-new-failures, drained, out-of-balancers, smoke-test, out-of-lvs, vips-moved]
    checks: [apiserver-ready]
    gates: [etcd-in-sync, controllers-healthy, leaders-elected, kubelet-healthy, boot-id-reported, node-ready]

  - phase: workers
    hosts: plain-worker
    components: [reboot]
    rolling: true
    batched: true
    guards: [no-new-failures, drained, smoke-test]
    gates: [kubelet-healthy, boot-id-reported, node-ready]

  - phase: load-balancers       # each hands over its VIPs before it reboots
    hosts: load-balancer
    components: [reboot]
    rolling: true
    guards: [vips-moved]
    checks: [balancer-ready]

  - phase: ready
    hosts: first-control-plane
    checks: [endpoint-ready, nodes-ready, dns-ready]
    always: true
