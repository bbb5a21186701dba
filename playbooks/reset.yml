# The phases of `kbootstrap reset`, in order, on all hosts in parallel. Every phase is idempotent. The markers that
# identify a host as managed by kbootstrap are removed last, so that an interrupted reset resumes when rerun.
name: reset
description: takes everything off the hosts again
phases:
  - phase: services             # stop and disable the kubelet, the control plane and etcd
  - phase: workloads            # containers and their mounts
    after: [services]
  - phase: network              # interfaces, firewall rules, routes, the VIP
    after: [workloads]
  - phase: state                # etcd data, images, logs
    after: [workloads]
  - phase: programs             # units, configuration, keys, binaries
    after: [network, state]
  - phase: system               # kernel parameters, name resolution, packages if requested
    after: [programs]
  - phase: marks                # kbootstrap's own directory, with the record of this reset and the host's identity
    after_all: [system]
