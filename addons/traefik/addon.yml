description: "an ingress controller: routes requests to applications by hostname, with TLS"
kubernetes: {since: "1.30"}     # ValidatingAdmissionPolicy
images: [traefik]
namespace: kube-system
ready: [deployments/traefik]
ingress: http_port
ingress_tls: https_port
settings:
  replicas: &replicas
    {type: integer, minimum: 1, default: 2, description: "number of pods, spread over hosts; capped at the number of nodes"}
  http_port: {type: node_port, default: 30008, description: "NodePort for HTTP, to which load balancers forward application traffic"}
  https_port: {type: node_port, default: 30043, description: "NodePort for HTTPS, with the certificates of the Ingresses"}
  address: &address
    {type: ip_addresses, default: null, description: "address from a pool of `metallb` for ports 80 and 443, or [IPv4, IPv6]"}
  default_class: {type: boolean, default: true, description: make it the default IngressClass}
  request_seconds: &request_seconds
    {type: integer, minimum: 1, default: 600, description: "how long a client may take to send a request, uploads included"}
  gateway_api: &gateway_api
    {type: boolean, default: false, description: "also serve Gateways; needs the Gateway API CRDs"}
  memory_mb: &memory_mb {type: integer, minimum: 150, default: 1024, description: memory limit of each pod}
  access_log: &access_log {type: boolean, default: true, description: "log each request, as JSON"}
instances:
  http_port: {type: node_port, description: "NodePort for HTTP, to which load balancers forward application traffic"}
  https_port: {type: node_port, description: "NodePort for HTTPS, with the certificates of the Ingresses"}
  namespaces: {type: names, default: [], description: "namespaces whose Ingresses it serves and whose Secrets it can read; default: all"}
  address: *address
  replicas: *replicas
  request_seconds: *request_seconds
  gateway_api: *gateway_api
  memory_mb: *memory_mb
  access_log: *access_log
