# Hands a host back to kubeadm, from any point of its turn. It can be run again.
# It follows the function `registry_files`, which lists the files of containerd's registries that kbootstrap has written,
# and those of steps/deletion.sh.
# shellcheck disable=SC2086 # lists of paths without blanks
had_etcd_pod() { [ -e "$saved$manifests/etcd.yaml" ]; }

rm -f "$done_marker"
for unit in $control_plane_units; do
  if grep -qs kbootstrap "$unit_directory/$unit"; then systemctl disable --quiet --now "$unit"; fi
done
if [ -e "$etcd_owner" ]; then
  chown -R "$(cat "$etcd_owner")" "$etcd_data"
elif had_etcd_pod; then
  chown -R root:root "$etcd_data"
fi

for file in $(registry_files); do
  rm -f "$file" "$file$backup_suffix"
  rmdir "${file%/*}" 2>/dev/null || true
done
rm -f $written
cd "$saved" || exit 1
for directory in ".$registries"/*; do [ ! -d "$directory" ] || mkdir -p "/$directory"; done
# The manifests last, since they start the static pods. Directories keep their modes.
find . ! -type d ! -path ".$manifests/*" -exec cp --archive --remove-destination {} /{} \;
find . ! -type d -path ".$manifests/*" -exec cp --archive --remove-destination {} /{} \;

systemctl daemon-reload
if [ -e "$etcd_owner" ] && ! had_etcd_pod; then
  systemctl reenable --quiet "$etcd_unit"
  systemctl start --no-block "$etcd_unit"
fi
if [ -n "$is_node" ]; then
  systemctl reenable --quiet containerd kubelet
  systemctl restart containerd kubelet
elif had_etcd_pod; then
  systemctl enable --quiet --now kubelet
fi
mv "$adoption" "$adoption.new"
delete_paths "$adoption.new"
