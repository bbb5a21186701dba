"""How a cluster is installed on its hosts: by kbootstrap, kubeadm or kubespray."""
