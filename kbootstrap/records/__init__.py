"""What kbootstrap records about a cluster: its operations, inventories, maintenance and issued kubeconfigs."""
