# The phases of `kbootstrap restore --undo`: reinstate the etcd data from before the restore. `up` then starts the rest.
name: restore-undo
description: etcd as it was before a restore
phases:
  - phase: fence

  - phase: back
    hosts: etcd
    checks: [etcd-serving]       # the old data may have an alarm

  - phase: in-step
    hosts: etcd
    checks: [etcd-replicating]
    always: true

  - phase: unfence
