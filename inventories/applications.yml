# Two load balancers that share the work, in front of a cluster with four applications.
# It survives the loss of any one host. What the keys mean: `kbootstrap manual publishing load-balancer-hosts`

apiVersion: kbootstrap/v1

cluster:
  name: demo
  kubernetes: 1.36.8
  endpoint:
    mode: external
    vip: 198.18.0.100             # the API, and applications
    # port: 6443

load_balancer:
  preferred: lb1                  # who holds the VIP above whenever it can
  instances:
    second: {vip: 198.18.0.101, preferred: lb2}    # applications again: give their names both addresses in DNS

ssh:
  user: root

hosts:
  lb1: {address: 198.18.0.91, roles: [load-balancer]}
  lb2: {address: 198.18.0.92, roles: [load-balancer]}
  cp1: {address: 198.18.0.11, roles: [control-plane]}
  cp2: {address: 198.18.0.12, roles: [control-plane]}
  cp3: {address: 198.18.0.13, roles: [control-plane]}
  w1: {address: 198.18.0.21, roles: [worker]}
  w2: {address: 198.18.0.22, roles: [worker]}

# Ingress controllers that run in the cluster, each at a NodePort of its own.
ingress_controllers:
  public: {node_port: 30443, protocol: https}

applications:
  shop:
    server_names: [shop.example.com, www.shop.example.com]
    certificate: certificates/shop.crt       # its own, then those in between
    key: certificates/shop.key
    node_port: 30080
    body_size: 100m
    headers: {X-Frame-Options: DENY}
    acme_solver: 198.18.0.5:8080             # where the ACME client listens that renews the certificate
  billing:
    server_names: ["*.billing.example.com"]
    certificate: certificates/billing.crt
    key: certificates/billing.key
    ingress: public
    timeout_seconds: 300
    allowed_sources: [198.18.0.0/16]
  notes:
    protocol: http
    server_names: [notes.example.com]
    node_port: 30081
    websockets: false
  queue:
    protocol: tcp
    port: 5672
    node_port: 30672
