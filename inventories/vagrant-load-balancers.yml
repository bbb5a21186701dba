# Two load balancers in front of three control-plane hosts and two workers, on virtual machines.
# The Vagrantfile takes names, addresses and `vars` (memory in MB, cpus) from here.
# KBOOTSTRAP_TOPOLOGY=load-balancers vagrant up && kbootstrap up -i inventories/vagrant-load-balancers.yml

apiVersion: kbootstrap/v1

cluster:
  name: vagrant
  kubernetes: 1.36.8
  # For a cluster that kbootstrap 0.5 or earlier created, add `former_vips: [192.168.56.100]`.
  endpoint: {mode: external, vip: 192.168.56.50}

# `vagrant up` writes how to log in to each machine, whatever the provider.
ssh:
  user: vagrant
  config_file: ../.vagrant/ssh-config
  known_hosts: ../.vagrant/known_hosts
  host_keys: accept-new           # recreated machines have new keys

groups:
  all: {vars: {memory: 2048, cpus: 2}}
  workers: {hosts: ["w*"], vars: {memory: 1536}}
  balancers: {hosts: ["lb*"], vars: {memory: 512, cpus: 1}}

hosts:
  cp1: {address: 192.168.56.11, ssh_address: cp1, roles: [control-plane]}
  cp2: {address: 192.168.56.12, ssh_address: cp2, roles: [control-plane]}
  cp3: {address: 192.168.56.13, ssh_address: cp3, roles: [control-plane]}
  w1: {address: 192.168.56.21, ssh_address: w1, roles: [worker]}
  w2: {address: 192.168.56.22, ssh_address: w2, roles: [worker]}
  lb1: {address: 192.168.56.91, ssh_address: lb1, roles: [load-balancer]}
  lb2: {address: 192.168.56.92, ssh_address: lb2, roles: [load-balancer]}
