# Shell functions that find the daemons of kubeadm and kubespray, and their files.

processes() { # NAME: prints the /proc directories of a daemon. Those of ordinary pods and users are not trusted.
  for file in $(grep -slx "$(printf %.15s "$1")" /proc/[0-9]*/comm); do
    case $(stat --format=%U "${file%/*}" 2>/dev/null) in root | etcd | kubeadm-*) ;; *) continue ;; esac
    if [ "${file%/*}/ns/net" -ef /proc/self/ns/net ]; then echo "${file%/*}"; fi
  done
}

find_manifest() { # NAME: sets `manifest` to a static pod's file, and `parked` to its hidden place while the pod is stopped
  pods=/etc/kubernetes/manifests hidden=stopped-by-kbootstrap manifest=$1.yaml
  [ -e "$pods/$manifest" ] || [ -e "$pods/.$manifest.$hidden" ] ||
    for parked in "$pods"/.*."$hidden" "$pods"/*; do
      if [ -f "$parked" ] && sed -n '/^metadata:/,/^[a-z]/p' "$parked" | grep -qE "^ +name: [\"']?$1[\"']?[[:space:]]*\$"; then
        manifest=${parked##*/} && manifest=${manifest#.} && manifest=${manifest%."$hidden"}
        break
      fi
    done
  parked=$pods/.$manifest.$hidden manifest=$pods/$manifest
}

option() { # PROCESS FLAG: prints its value, which etcd also takes from the environment
  cat "$1/cmdline" "$1/environ" 2>/dev/null | tr '\0' '\n' | awk -v flag="--$2" '
    BEGIN { name = "ETCD_" toupper(substr(flag, 3)); gsub(/-/, "_", name) }
    found { next }
    previous == flag { print; found = 1 }
    index($0, flag "=") == 1 || index($0, name "=") == 1 { sub(/^[^=]*=/, ""); print; found = 1 }
    { previous = $0 }'
}

etcd_process() { # prints the /proc directory of the cluster's member: it has port 2379 and a key from this host
  for process in $(processes etcd); do
    key=$(option "$process" key-file)
    case $(option "$process" listen-client-urls), in
      *:2379,*) if [ -f "$key" ] && [ "$process/root$key" -ef "$key" ]; then echo "$process" && return; fi ;;
    esac
  done
  echo "no etcd member with TLS runs on port 2379 of this host" >&2
  return 1
}

beside_etcd() { # PROCESS NAME: prints the path of a binary in the directory of etcd's, which may be in its image
  echo "$1/root$(dirname "$(readlink "$1/exe")")/$2"
}

run_etcdctl() {
  process=$(etcd_process) || exit
  export ETCDCTL_ENDPOINTS="${ETCDCTL_ENDPOINTS:-$(option "$process" advertise-client-urls | cut -d, -f1)}"
  ETCDCTL_CACERT=$(option "$process" trusted-ca-file) ETCDCTL_CERT=$(option "$process" cert-file) \
    ETCDCTL_KEY=$(option "$process" key-file) exec "$(beside_etcd "$process" etcdctl)" "$@"
}

apiserver_process() { # prints the /proc directory of the cluster's apiserver. That of a rehearsal listens on loopback.
  for process in $(processes kube-apiserver); do
    if [ "$(option "$process" bind-address)" != 127.0.0.1 ]; then echo "$process" && return; fi
  done
}

apiserver_file() { # FLAG: prints the path of the file that it names, or nothing; fails on a host without an apiserver
  for process in $(apiserver_process); do
    file=$(option "$process" "$1")
    if [ "$process/root$file" -ef "$file" ]; then echo "$file"; else echo "${file:+$process/root$file}"; fi
    return
  done
  find_manifest kube-apiserver
  sed -n "s/^ *- [\"']\{0,1\}--$1=\([^\"' ]*\).*/\1/p" "$manifest" 2>/dev/null
}

cluster_key() { # PATH: prints the key file that has this path in kbootstrap's layout; fails if the host lacks it
  case $1 in
    */etcd/ca.*)
      ca=$(apiserver_file etcd-cafile) || ca=$(option "$(etcd_process 2>/dev/null)" trusted-ca-file)
      case $1 in *.crt) cat "$ca" ;; *) cat "${ca%.*}.key" 2>/dev/null || cat "${ca%.*}-key.pem" ;; esac
      ;;
    */encryption.yaml)
      file=$(apiserver_file encryption-provider-config) || return
      [ -z "$file" ] || { cat "$file"; return; }
      echo '{"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",' \
        '"resources": [{"resources": ["secrets"], "providers": [{"identity": {}}]}]}'
      ;;
    *) cat "$1" ;;
  esac 2>/dev/null
}
