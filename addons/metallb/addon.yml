description: "addresses for Services of type LoadBalancer, announced by ARP and NDP or by BGP"
kubernetes: {since: "1.30"}
namespace: metallb-system
ready: [deployments/metallb-controller, daemonsets/metallb-speaker]
# The check addons-ready waits for it. Helm would also wait for the speakers of nodes that are down.
chart: {repository: "https://metallb.github.io/metallb", chart: metallb, version: 0.16.2, wait: false}
chart_images: [quay.io/metallb, quay.io/frrouting]
settings:
  pools: {type: pools, description: "address pools, by name"}
  peers: {type: peers, default: {}, description: "routers that pools with `protocol: bgp` are announced to, by name"}
  secrets: {type: secrets, default: {}, description: "passwords of BGP sessions, by the name of the peer"}
