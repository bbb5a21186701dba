# Prints a host's configuration as lines of NAME:BASE64, without keys. It follows kubeadm.sh and containerd-dump.sh.
section() { printf '%s:' "$1"; base64 --wrap=0; echo; }
copy() { # DAEMON ROOT PATH
  [ ! -f "$2$3" ] || [ "$(stat -L --format=%s "$2$3")" -gt 1048576 ] || section "file/$1$3" <"$2$3"
}
for file in "$static_pods"/*; do [ ! -f "$file" ] || section "pod/${file##*/}" <"$file"; done
if process=$(etcd_process); then
  section etcd <"$process/cmdline"
  grep -z ^ETCD_ "$process/environ" | section etcd-environment
  section etcd-cgroup <"$process/cgroup"
  for flag in trusted-ca-file peer-trusted-ca-file; do copy etcd "$process/root" "$(option "$process" $flag)"; done
fi
for daemon in kube-apiserver kube-controller-manager kube-scheduler kubelet; do
  for process in $(processes $daemon); do
    tr '\0' '\n' <"$process/cmdline" | while read -r word; do
      case $word in
        --*key=* | --*key-file=* | --*keyfile=* | --*kubeconfig=* | --*-path=* | --encryption-*) ;;
        --*=/*) copy $daemon "$process/root" "${word#*=}" ;;
      esac
    done
  done
done
for process in $(processes kubelet); do
  section kubelet <"$process/cmdline"
  cat "$(option "$process" config)" | section kubelet-config
done
sed -n 's/^ *server: //p' "$kubelet_conf" | section kubelet-server
for unit in $(systemctl show --value --property=DropInPaths kubelet containerd); do
  ! grep -q '^ *ExecStart' "$unit" || echo "$unit"
done | section drop-ins
for unit in $(systemctl show --value --property=DropInPaths etcd); do
  ! grep -qE '^ *(ExecStart|Environment|User)' "$unit" || echo "$unit"
done | section etcd-drop-ins
config=$(option "$runtime" config)
effective=$(dump "${config:-/etc/containerd/config.toml}")
printf %s "$effective" | section containerd-dump
printf '%s\n' 'version = 3' "imports = ['/etc/containerd/conf.d/*.toml']" |
  dump /dev/stdin | section containerd-defaults
roots=$(printf %s "$effective" | sed -n "s,^ *config_path = '\(/.*\)',\1,p" | tr : ' ')
registries=$(for root in $roots /etc/containerd/certs.d; do
  for registry in "${root%/}"/*; do [ ! -d "$registry" ] || echo "$registry"; done
done)
printf %s "$registries" | section registries
for registry in $registries; do
  for file in "$registry/hosts.toml" "$registry"/*.crt; do copy containerd '' "$file"; done
done
cat /etc/haproxy/*.cfg /etc/keepalived/* | grep -oE '/(healthz|livez|readyz)/[a-z/-]*' | section health-checks
ls /etc/kubernetes/kubelet.env | section kubespray
