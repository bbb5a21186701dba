#!/bin/sh
# Written by kbootstrap: copies a kubeconfig, with its certificate and key in a file of their own.
# Usage: unpack-kubeconfig KUBECONFIG COPY
set -eu
umask 077
mkdir -p "${2%/*}"
encoded=$(sed -nE 's/^ *client-(certificate|key)-data: "?([A-Za-z0-9+/=]*).*/\2/p' "$1")
for part in $encoded; do echo "$part" | base64 -d; done >"$2.new"
mv "$2.new" "$2.pem"
sed -E "s#^( *client-(certificate|key))-data: .*#\\1: $2.pem#" "$1" >"$2"
