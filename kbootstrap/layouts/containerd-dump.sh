# `dump FILE` prints the configuration that the running containerd would have with that file.
runtime=/proc/$(systemctl show --value --property=MainPID containerd)
dump() { timeout 20 "$runtime/exe" --config "$1" config dump; }
