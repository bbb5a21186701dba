# The data phases of `kbootstrap restore`, in order. Each is idempotent and waits for all hosts to finish the earlier
# ones. Beforehand, the backup is decrypted and verified, the hosts are checked, and the snapshot is sent to every
# member. Afterward, `up` starts everything that was stopped, and CoreDNS and aggregated APIs are restarted.
name: restore
description: etcd as it was when a backup was made
phases:
  - phase: keys                 # bare hosts get the keys from the backup
    components: [pki]

  - phase: prepare
    components: [host, disks, firewall]

  - phase: fence                # stop and disable the apiservers and everything that caches their data

  - phase: aside                # stop etcd and keep its old data
    hosts: etcd

  - phase: etcd                 # restore all members from the same snapshot, as a new cluster
    hosts: etcd
    checks: [etcd-healthy]

  - phase: in-step
    hosts: etcd
    checks: [etcd-in-sync]
    always: true

  - phase: unfence
