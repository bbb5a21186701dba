# Written by kbootstrap: takes a snapshot, verifies it before giving it its final name, then deletes older ones.
umask 077
mkdir -p "$directory"
cd "$directory" || exit 1
# Clean up after a killed run: a snapshot is complete only with its digest file.
rm -rf .new
for part in before-*.db before-*.json before-*.keys.tgz after-*.db after-*.json after-*.keys.tgz; do
  whole=${part%.db} whole=${whole%.json} whole=${whole%.keys.tgz}
  [ -e "$whole.sha256" ] || rm -f "$part"
done
used=$(du -Hsk "$data" | cut -f1)
free=$(df -Pk . | awk 'END { print $4 }')
[ "$free" -gt $(( used + 102400 )) ] || { echo "$directory has $free KiB left; a snapshot needs $used, and 100 MiB to spare" >&2; exit 1; }
name="$name"-$(date -u +%Y%m%dT%H%M%SZ)
mkdir .new
cd .new || exit 1
"$commands"/etcdctl snapshot save "$name.db" >/dev/null
"$commands"/etcdutl snapshot status "$name.db" --write-out=json >"$name.json"
set -- "$keys"
[ ! -e "$encryption" ] || set -- "$@" "$encryption"
tar --create --dereference --gzip --absolute-names --file="$name.keys.tgz" "$@"
sha256sum "$name.db" "$name.json" "$name.keys.tgz" >"$name.sha256"
sha256sum --check --quiet "$name.sha256"
mv "$name.db" "$name.json" "$name.keys.tgz" ..
mv "$name.sha256" ..
cd .. || exit 1
rm -rf .new
for old in $(ls -1t -- before-*.sha256 after-*.sha256 2>/dev/null | tail -n +$(( kept + 1 ))); do
  rm -f "${old%.sha256}".db "${old%.sha256}".json "${old%.sha256}".keys.tgz "$old"
done
