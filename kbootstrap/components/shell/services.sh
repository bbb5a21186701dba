# Move the API and DNS Services to a new CIDR; they also keep their former addresses.
# Idempotent: existing objects are kept, and a Service that has its new address is not recreated.
address() { run_kubectl get service --namespace="$1" "$2" --ignore-not-found --output=jsonpath='{.spec.clusterIP}'; }
set_external_ips() { run_kubectl patch service --namespace="$1" "$2" --type=merge --patch='{"spec":{"externalIPs":['"$3"']}}' >/dev/null; }

apply "$service_cidr"
run_kubectl wait --for=condition=Ready --timeout="${ready_seconds}s" "servicecidr/services-$id" >/dev/null
# Stop allocating addresses from former CIDRs. A ServiceCIDR is deleted once no Service uses it, and the
# apiservers then create the default one with the new CIDR.
[ "$(run_kubectl get servicecidr "$default" --output=jsonpath='{.spec.cidrs[0]}')" = "$range" ] ||
  run_kubectl delete servicecidr "$default" --wait=false >/dev/null
run_kubectl delete servicecidr --selector="$beside,$beside!=$id" --wait=false >/dev/null

if [ -n "$former_dns" ]; then
  # A cluster IP is immutable, so the Service is recreated while temporary Services serve its addresses. kube-proxy
  # refuses connections to a Service whose endpoints it does not know yet, so these get the addresses a little later.
  apply "$temporary_services"
  sleep "$known_seconds"
  set_external_ips kube-system "kube-dns-beside-$id" "\"$dns\",$former_dns"
  set_external_ips default "kubernetes-beside-$id" "\"$api\"${former_api:+,$former_api}"
  sleep "$known_seconds"

  if [ "$(address kube-system kube-dns)" != "$dns" ]; then
    run_kubectl delete service --namespace=kube-system kube-dns --ignore-not-found >/dev/null
    apply "$dns_service"
  fi
  if [ "$(address default kubernetes)" != "$api" ]; then
    # The same object that the apiservers create; one of them may get there first.
    printf %s "$api_service" | run_kubectl replace --force --filename=- >/dev/null ||
      [ "$(address default kubernetes)" = "$api" ]
  fi
  sleep "$known_seconds"
  set_external_ips default kubernetes "$former_api"
  set_external_ips kube-system "kube-dns-beside-$id" "$former_dns"
  sleep "$known_seconds"
  run_kubectl delete service,endpointslice --namespace=default "kubernetes-beside-$id" --ignore-not-found >/dev/null
fi
run_kubectl delete service --all-namespaces --selector="$beside,$beside!=$id" >/dev/null
run_kubectl annotate servicecidr "services-$id" --overwrite "$moved_from=$former" >/dev/null
