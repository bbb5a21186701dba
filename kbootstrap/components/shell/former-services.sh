# No Service has an address in a former CIDR any more: remove the former addresses of the API and DNS Services.
run_kubectl patch service --namespace=default kubernetes --type=merge --patch='{"spec":{"externalIPs":null}}' >/dev/null
run_kubectl delete service --all-namespaces --selector="$beside" >/dev/null
until current=$(run_kubectl get servicecidr "$default" --output=jsonpath='{.spec.cidrs[0]}') && [ "$current" = "$range" ]; do
  [ "$tries" -gt 0 ] || { echo "the apiservers did not create the ServiceCIDR $default with $range: it is $current" >&2; exit 1; }
  tries=$((tries - 1))
  sleep 1
done
run_kubectl delete servicecidr --selector="$beside" --wait=false >/dev/null
