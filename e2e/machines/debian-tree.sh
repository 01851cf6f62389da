#!/bin/sh
# Usage: e2e/machines/debian-tree.sh SUITE DIRECTORY [OPTION OF MMDEBSTRAP...]
#
# Installs a release of Debian in a new directory, from which machines boot if E2E_SYSTEM names it. It needs root and mmdebstrap.
set -eu
suite=$1 tree=$2
shift 2
mkdir -p "$(dirname "$tree")"
rm -rf --one-file-system "$tree.partial"
# Machines get only /usr and parts of /etc, so /bin and /lib must be merged into /usr. That is the default since Debian 12.
if [ "$suite" = bullseye ]; then
  # shellcheck disable=SC2016 # the hook's shell expands them
  set -- "$@" --setup-hook='for dir in bin sbin lib lib64; do mkdir -p "$1/usr/$dir" && ln -s "usr/$dir" "$1/$dir"; done'
fi
mmdebstrap --variant=apt --format=directory "$@" \
  --include=systemd,systemd-sysv,libpam-systemd,dbus,iproute2,procps,login,curl,nginx-light,needrestart,python3-minimal,tzdata \
  "$suite" "$tree.partial"
mv "$tree.partial" "$tree"
