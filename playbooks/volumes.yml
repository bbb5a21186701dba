# The phases that `kbootstrap restore` runs on new hosts before it restores volumes, and before any pod can start.
name: volumes
description: what hosts need to restore volumes
phases:
  - phase: packages
    hosts: node
    components: [packages]

  - phase: volume-backup
    hosts: node
    components: [volume-backup]
