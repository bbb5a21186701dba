"""kube-router's iptables-restore. It holds a new pod's packets until kube-router's rules cover the pod."""
