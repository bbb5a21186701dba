description: "certificates for Ingresses: from ACME (such as Let's Encrypt), or from a private CA for applications"
kubernetes: {since: "1.33"}     # the oldest that upstream tests with cert-manager 1.21
namespace: cert-manager
ready: [deployments/cert-manager, deployments/cert-manager-cainjector, deployments/cert-manager-webhook]
issuer: applications
chart: {chart: "oci://quay.io/jetstack/charts/cert-manager", version: v1.21.3}
chart_images: [quay.io/jetstack]
settings:
  replicas:
    {type: integer, minimum: 1, default: 2, description: "pods per component, spread over hosts; capped at the number of nodes"}
  email: {type: email, default: null, description: "email address of your ACME account; enables the ClusterIssuer acme"}
  acme_directory:
    type: address
    default: https://acme-v02.api.letsencrypt.org/directory
    needs: [email]
    description: directory URL of the ACME server
  acme_ca_file:
    type: ca_file
    default: null
    needs: [email]
    description: "file on the control machine with the CA of the ACME server's certificate, if that CA is private"
  ingress_class:
    {type: name, default: traefik, needs: [email], description: "IngressClass that serves HTTP-01 challenges, on port 80 of each hostname"}
