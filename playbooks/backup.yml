# The phases of `kbootstrap backup schedule`: install the backup tools and schedule on the hosts. `up` does this too.
name: backup
description: backups of etcd as the inventory says
phases:
  - phase: packages
    hosts: [etcd, node]
    components: [packages]

  - phase: backup
    hosts: etcd
    components: [backup, scheduled-snapshots]

  - phase: volume-backup
    hosts: node
    components: [volume-backup]

  - phase: backup-test
    hosts: etcd
    components: [backup-test]
