# The phases of `kbootstrap backup schedule`: install the backup tools and schedule on the hosts. `up` does this too.
name: backup
description: backups of etcd as the inventory says
phases:
  - phase: packages
    hosts: etcd
    components: [packages]

  - phase: backup
    hosts: etcd
    components: [backup]
