description: "a web console: workloads, nodes, events and logs in a browser"
kubernetes: {since: "1.27"}     # matchLabelKeys in topology spread constraints
namespace: headlamp
ready: [deployments/headlamp]
# Listed in the repository's index.yaml since 2026-08-20.
chart: {repository: "https://kubernetes-sigs.github.io/headlamp", chart: headlamp, version: 0.45.0}
chart_images: [ghcr.io/headlamp-k8s]
pages:
  console:
    {description: "Headlamp, the web console", service: headlamp, port: 4466, viewer: console-viewer, admin: console-admin}
settings:
  replicas: {type: integer, minimum: 1, default: 2, description: "number of pods, spread over hosts; capped at the number of nodes"}
