#!/bin/sh
# Installs kbootstrap from a bundle on Debian or Ubuntu, without any network:
#   tar -xf FILE.bundle install.sh && sh install.sh FILE.bundle
# KBOOTSTRAP_HOME is the installation directory. It is replaced, so it must hold nothing but an earlier installation.
set -eu

fail() {
  echo "$1" >&2
  exit 1
}

# Prints what this script has not installed in the directory $1. An interrupted installation counts as its own.
foreign_files() {
  [ -e "$1" ] || return 0
  if [ ! -f "$1/pyvenv.cfg" ]; then
    find -H "$1" -maxdepth 0 ! -type d
    find -H "$1" -mindepth 1 -maxdepth 1 ! -name conda-python
    return
  fi
  find -H "$1" -mindepth 1 -maxdepth 1 ! -name bin ! -name include ! -name lib ! -name lib64 ! -name pyvenv.cfg \
    ! -name .gitignore ! -name conda-python
  [ -d "$1/lib" ] || return 0
  find "$1/lib" -mindepth 1 -maxdepth 1 ! -name 'python3*'
  # pip marks each package that was installed by name, and records the commands of all.
  find "$1/lib" -path '*/site-packages/*.dist-info/REQUESTED' ! -path '*/site-packages/kbootstrap-*' \
    ! -path '*/site-packages/pip-*' ! -path '*/site-packages/setuptools-*' -printf '%h\n'
  find "$1/bin" -mindepth 1 -maxdepth 1 ! -lname '*python*' ! -name 'python*' ! -iname 'activate*' ! -name __pycache__ |
    while read -r file; do
      grep -qsF "../bin/${file##*/}," "$1"/lib/python3*/site-packages/*.dist-info/RECORD || echo "$file"
    done
}

[ $# = 1 ] || fail "usage: sh install.sh FILE.bundle"
bundle=$1
# shellcheck disable=SC1091 # it is on the machine that this runs on
. /etc/os-release
release=${VERSION_CODENAME:-unknown}
arch=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
packages=packages/$release
[ "$arch" = amd64 ] || packages=$packages-$arch
if [ "$(id -u)" = 0 ]; then
  home=${KBOOTSTRAP_HOME:-/usr/local/lib/kbootstrap} commands=/usr/local/bin
else
  home=${KBOOTSTRAP_HOME:-$HOME/.local/lib/kbootstrap} commands=$HOME/.local/bin
fi
foreign=$(foreign_files "$home" | head -n 10)
[ -z "$foreign" ] || fail "$home is not replaced: it has files that are not part of an installation of kbootstrap:
$foreign
Move them away, or set KBOOTSTRAP_HOME to a new directory."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

tar -xf "$bundle" -C "$work" wheels python 2>/dev/null || fail "$bundle does not contain kbootstrap: it may be cut off"
ls "$work"/wheels/*"$(uname -m)"*.whl >/dev/null 2>&1 ||
  fail "the bundle is not for this machine's architecture: also pass \`--arch $arch\` to \`kbootstrap bundle create\`"

if ! python3 -c 'import ensurepip, venv' 2>/dev/null || ! command -v ssh >/dev/null; then
  [ "$(id -u)" = 0 ] || fail "python3-venv and openssh-client are missing: run this as root, which installs them"
  tar -xf "$bundle" -C "$work" "$packages" 2>/dev/null ||
    fail "the bundle has no packages for $PRETTY_NAME: make it with \`kbootstrap bundle create --release $release\`"
  mkdir -p "$work/lists/partial"
  echo "deb [trusted=yes] file:$work/$packages ./" >"$work/sources.list"
  apt_get() {
    DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dir::Etc::sourcelist="$work/sources.list" -o Dir::Etc::sourceparts=- \
      -o Dir::State::lists="$work/lists" -o APT::Sandbox::User=root "$@"
  }
  apt_get update
  apt_get install --yes --no-install-recommends python3-venv openssh-client
fi

export PIP_NO_INDEX=1 PIP_FIND_LINKS="$work/wheels"
python=$(python3 -I "$work/python/provide_python.py" install "$home/conda-python" --packages "$work/python")
[ ! -e "$home" ] || find -H "$home" -mindepth 1 -maxdepth 1 ! -name conda-python ! -name pyvenv.cfg -exec rm -rf {} +
"$python" -m venv "$home"
"$home/bin/pip" install --quiet --disable-pip-version-check kbootstrap
mkdir -p "$commands"
ln -sf "$home/bin/kbootstrap" "$commands/kbootstrap"
"$commands/kbootstrap" version
case ":$PATH:" in
*":$commands:"*) ;;
*) echo "Add $commands to your PATH." ;;
esac
echo "Next: kbootstrap up -i inventory.yml --bundle $bundle"
