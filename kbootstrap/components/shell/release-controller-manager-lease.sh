#!/bin/sh
# Written by kbootstrap: gives up the lease of a kube-controller-manager that has ended on this host.
# What others have changed meanwhile stays: the API refuses a lease with an old resourceVersion.
. "$0.env"
api() { "$kubectl" --kubeconfig="$kubeconfig" --request-timeout=3s "$@"; }
lease=/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager
held=$(api get --raw "$lease") || exit 1
case $held in
  *'"holderIdentity":"'"$(uname -n)"_*)
    printf '%s\n' "$held" | sed 's/"holderIdentity":"[^"]*",//' | api replace --raw "$lease" --filename=- >/dev/null ;;
esac
