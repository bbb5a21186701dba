# The smallest cluster on virtual machines: one control plane, one worker.
# The Vagrantfile takes names, addresses and `vars` (memory in MB, cpus) from here.
# vagrant up && kbootstrap up -i inventories/vagrant.yml

apiVersion: kbootstrap/v1

cluster:
  name: vagrant
  kubernetes: 1.36.8
  # endpoint: {vip: 192.168.56.50}   # with three control-plane hosts; one reaches the API through a proxy of its own

# `vagrant up` writes how to log in to each machine, whatever the provider.
ssh:
  user: vagrant
  config_file: ../.vagrant/ssh-config
  known_hosts: ../.vagrant/known_hosts
  host_keys: accept-new           # recreated machines have new keys

groups:
  all: {vars: {memory: 2048, cpus: 2}}
  workers: {hosts: ["w*"], vars: {memory: 1536}}

hosts:
  cp1: {address: 192.168.56.11, ssh_address: cp1, roles: [control-plane]}
  w1: {address: 192.168.56.21, ssh_address: w1, roles: [worker]}
