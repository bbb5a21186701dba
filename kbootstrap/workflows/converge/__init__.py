"""`plan`, `up` and `playbook run`: compare the hosts with the inventory and apply the differences."""
