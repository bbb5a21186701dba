# Five control-plane hosts with etcd on each, behind a virtual IP, and two workers.
# It survives the loss of any two hosts.
# Check it with: kbootstrap validate -i FILE. All settings: `kbootstrap manual inventory-keys`

apiVersion: kbootstrap/v1

cluster:
  name: demo
  kubernetes: 1.36.8
  endpoint:
    vip: 198.18.0.100        # an unused address in the hosts' subnet, held by keepalived on a control-plane host

# SSH settings. A group or a host can override them.
ssh:
  user: root                    # a user other than root needs sudo
  # identity_file: ~/.ssh/id_ed25519
  # port: 22
  # jump: [admin@bastion.example.com]
  # sudo: password            # default: nopasswd; the password comes from
  # sudo_password: prompt     # a prompt, {env: NAME} or {file: PATH}
  # host_keys: accept-new     # default: strict

hosts:
  cp1: {address: 198.18.0.11, roles: [control-plane]}
  cp2: {address: 198.18.0.12, roles: [control-plane]}
  cp3: {address: 198.18.0.13, roles: [control-plane]}
  cp4: {address: 198.18.0.14, roles: [control-plane]}
  cp5: {address: 198.18.0.15, roles: [control-plane]}
  w1: {address: 198.18.0.21, roles: [worker]}
  w2: {address: 198.18.0.22, roles: [worker]}

# Encrypted backups, kept on the etcd hosts. For copies elsewhere, add targets: `kbootstrap manual backups`
# The recipient is the public key from age-keygen.
# backup:
#   recipients: [age1...]
#   schedule: "0 */6 * * *"

# groups:
#   gpu: {hosts: [w1], labels: {example.com/gpu: "true"}, taints: ["example.com/gpu=true:NoSchedule"]}

# Settings that differ from the defaults, section by section, for example:
# addons: {local-path: {}}    # volumes on the nodes' disks
# network: {pods: 10.244.0.0/16, services: 10.96.0.0/16}
# containerd: {registries: {docker.io: {mirrors: ["https://mirror.example.com"]}}}
