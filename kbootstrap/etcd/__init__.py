"""The client of etcd. Scripts of changes, checks and facts call `layout.etcdctl` themselves."""
