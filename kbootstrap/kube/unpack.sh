# `unpack KUBECONFIG NAME` sets `server`. Unless NAME is empty, it writes the credentials to $api/NAME, which is in memory.
# A pipe would not do: curl rereads the key for every connection, and an apiserver may close one after any response.
api=$(mktemp -d /dev/shm/kbootstrap.XXXXXXXX) || api=
trap 'rm -rf "$api"' EXIT
trap 'exit 1' HUP INT TERM PIPE
unpack() {
  server=
  [ -n "$api" ] && [ -r "$1" ] || return 0
  while read -r key value || [ -n "$key" ]; do
    value=${value#'"'}
    case $key in
      server:) server=${value%'"'} ;;
      client-certificate-data: | client-key-data:) [ -z "$2" ] || printf %s "${value%'"'}" | base64 -d >>"$api/$2" ;;
    esac
  done <"$1"
}
