# Written by kbootstrap: takes a snapshot, verifies it before giving it its final name, then deletes older ones.
# It touches only those whose names begin with one of $kinds, so one of another kind may be taken at the same time.
umask 077
mkdir -p "$directory"
cd "$directory" || exit 1
# Clean up after a killed run: a snapshot is complete only with its digest file.
rm -rf "$scratch"
for kind in $kinds; do
  for part in "$kind"-*.db "$kind"-*.json "$kind"-*.keys.tgz; do
    whole=${part%.db} whole=${whole%.json} whole=${whole%.keys.tgz}
    [ -e "$whole.sha256" ] || rm -f "$part"
  done
done
used=$(du -Hsk "$data" | cut -f1)
taken=$(df -Pk . | awk 'END { print $3 }')
free=$(df -Pk . | awk 'END { print $4 }')
spare=$(( (taken + free) * spare_percent / 100 ))  # without reserved blocks, as in df's Use%
[ "$spare" -gt 102400 ] || spare=102400
[ "$free" -gt $(( used + spare )) ] || { echo "$directory has $free KiB left; a snapshot needs $used, and $(( spare / 1024 )) MiB to spare" >&2; exit 1; }
cluster=$(sed -n 's/.*"id": *"\([0-9a-f-]*\)".*/\1/p' "$identity" 2>/dev/null) || cluster=
name="$name"-$(date -u +%Y%m%dT%H%M%SZ)
mkdir "$scratch"
cd "$scratch" || exit 1
"$commands"/etcdctl snapshot save "$name.db" >/dev/null
status=$("$commands"/etcdutl snapshot status "$name.db" --write-out=json)
printf '{"cluster_uid":"%s","kubernetes":"%s",%s\n' "$cluster" "$kubernetes" "${status#?}" >"$name.json"
set -- "$keys"
[ ! -e "$encryption" ] || set -- "$@" "$encryption"
tar --create --dereference --gzip --absolute-names --file="$name.keys.tgz" "$@"
sha256sum "$name.db" "$name.json" "$name.keys.tgz" >"$name.sha256"
sha256sum --check --quiet "$name.sha256"
sync "$name.db" "$name.json" "$name.keys.tgz" "$name.sha256"
mv "$name.db" "$name.json" "$name.keys.tgz" ..
mv "$name.sha256" ..
cd .. || exit 1
sync .
rm -rf "$scratch"
set --
for kind in $kinds; do set -- "$@" "$kind"-*.sha256; done
count=1
# shellcheck disable=SC2012  # the names are ours
ls -1t -- "$@" 2>/dev/null | while read -r old; do
  old=${old%.sha256}
  # The new one stays even if the clock was set back, and so does one of another cluster.
  [ "$old" != "$name" ] || continue
  owner=$(sed -n 's/^{"cluster_uid":"\([^"]*\)".*/\1/p' "$old.json" 2>/dev/null) || owner=
  [ -z "$owner" ] || [ -z "$cluster" ] || [ "$owner" = "$cluster" ] || continue
  count=$(( count + 1 ))
  [ "$count" -le "$kept" ] || rm -f "$old.sha256" "$old.db" "$old.json" "$old.keys.tgz"
done
