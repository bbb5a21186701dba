"""Components of every node: the container runtime, the kubelet and the pod network."""
