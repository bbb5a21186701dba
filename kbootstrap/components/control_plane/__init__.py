"""Components of control-plane and etcd hosts."""
