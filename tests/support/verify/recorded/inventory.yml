# The cluster whose answers were recorded here.
apiVersion: kbootstrap/v1
cluster:
  name: ver
  kubernetes: 1.36.4
  endpoint: {mode: vip, vip: 198.18.8.100}
ssh:
  user: root
  host_keys: strict
# What hosts that share a machine's kernel need, and others do not.
containerd: {restrict_oom_score_adj: true}           # they may lack CAP_SYS_RESOURCE
kubelet: {config: {failCgroupV1: false}}             # the machine may still have cgroup v1
kube_proxy: {config: {conntrack: {maxPerCore: 0}}}   # its sysctls belong to the machine
systemd: {limit_nofile: 16384}                       # below the machine's hard limit
artifacts: {source: auto}
hosts:
  cp1: {address: 198.18.8.11, roles: [control-plane]}
  w1: {address: 198.18.8.12, roles: [worker]}
