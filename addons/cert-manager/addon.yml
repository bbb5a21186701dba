description: "certificates for Ingresses: by ACME, such as Let's Encrypt, and by an authority for applications"
kubernetes: {since: "1.33"}     # its makers test 1.21 from there on
namespace: cert-manager
ready: [deployments/cert-manager, deployments/cert-manager-cainjector, deployments/cert-manager-webhook]
issuer: applications
chart: {chart: "oci://quay.io/jetstack/charts/cert-manager", version: v1.21.3}
settings:
  replicas:
    {type: integer, minimum: 1, default: 2, description: "pods of each part, on as many hosts; no more than there are nodes"}
  email: {type: email, default: null, description: "of your ACME account; with it, there is the ClusterIssuer acme"}
  acme_directory:
    type: address
    default: https://acme-v02.api.letsencrypt.org/directory
    needs: [email]
    description: where the ACME server lists what it offers
  acme_ca_file:
    type: ca_file
    default: null
    needs: [email]
    description: "on the control machine; the CA of the ACME server's own certificate, when no public one has signed it"
  ingress_class:
    {type: name, default: traefik, needs: [email], description: "of the ingress controller that answers the ACME server, at port 80 of each name"}
