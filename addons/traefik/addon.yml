description: "an ingress controller: leads requests to applications by their names, with TLS"
kubernetes: {since: "1.22"}
images: [traefik]
namespace: kube-system
ready: [deployments/traefik]
ingress: http_port
ingress_tls: https_port
settings:
  replicas: &replicas
    {type: integer, minimum: 1, default: 2, description: "pods, on as many hosts; no more than there are nodes"}
  http_port: {type: node_port, default: 30008, description: "NodePort for HTTP, where load balancers send applications"}
  https_port: {type: node_port, default: 30043, description: "NodePort for HTTPS, with the certificates of the Ingresses"}
  default_class: {type: boolean, default: true, description: it also serves Ingresses that name no class}
  request_seconds: &request_seconds
    {type: integer, minimum: 1, default: 600, description: "how long a client may take to send a request, uploads included"}
  gateway_api: &gateway_api
    {type: boolean, default: false, description: "it also serves Gateways; needs the definitions of the Gateway API"}
  memory_mb: &memory_mb {type: integer, minimum: 150, default: 1024, description: memory limit of each pod}
  access_log: &access_log {type: boolean, default: true, description: "logs each request, as JSON"}
instances:
  http_port: {type: node_port, description: "NodePort for HTTP, where load balancers send applications"}
  https_port: {type: node_port, description: "NodePort for HTTPS, with the certificates of the Ingresses"}
  namespaces: {type: names, default: [], description: "whose Ingresses it serves, and whose Secrets it can read; default: all"}
  replicas: *replicas
  request_seconds: *request_seconds
  gateway_api: *gateway_api
  memory_mb: *memory_mb
  access_log: *access_log
