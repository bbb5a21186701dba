"""Import of Ansible inventories as a starting point for a kbootstrap inventory."""
