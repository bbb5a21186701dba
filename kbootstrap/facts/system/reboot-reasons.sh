# Prints a line for each reason why the host's updates need a reboot to take effect.
# Only system services count: containers have their own libraries, SSH sessions end by themselves, and the agent can be
# restarted at any time.
[ ! -e "$required" ] || echo "$required exists"
booted=$(sed -n 's/^btime //p' "$statistics")
find "$kernels" -maxdepth 1 -name 'vmlinu[xz]-*' -newerct "@$booted" -printf 'new kernel %f\n' 2>/dev/null || :
# find compares with the time of the link itself, which is when the version was switched.
[ ! -L "$runc" ] || find "$tasks" -maxdepth 2 -name config.json \( ! -newer "$containerd" -o ! -newer "$runc" \) \
  -printf "$old_pods\n" -quit 2>/dev/null || :

root=$(sed -n '/^0::\|:name=systemd:/ { s|/init.scope$||p; T; q; }' "$processes/1/cgroup" 2>/dev/null) || :
service="^$root/system[.]slice/\([^/]*[.]slice/\)*[^/]*[.]service\$"
set --
# shellcheck disable=SC2013 # the paths have no blanks
for file in $(grep -sl "$service" "$processes"/[0-9]*/cgroup); do set -- "$@" "${file%cgroup}maps"; done
replaced=$(grep -slE "$replaced_code" "$@" /dev/null) || :
if [ -n "$replaced" ]; then
  for file in $replaced; do
    grep -qsF "$zipapp" "${file%maps}cmdline" || grep -sh "$service" "${file%maps}cgroup" || :
  done | sed 's|.*/||; s/[.]service$//' | grep -vE '^sshd?(@|$)' | sort -u |
    awk '{ units = units (NR > 1 ? ", " : "") $0 } END { if (NR) print "old libraries or binaries in " units }'
fi
