#!/bin/sh
# Usage: e2e/machines/server-tree.sh SUITE DIRECTORY
#
# Is debian-tree.sh for a server with common daemons. They are enabled only in the tree, and none is started. /srv/repository
# there has their packages and that of the C library, so that a test can install them again without a network.
set -eu
suite=$1 tree=$2
daemons='at avahi-daemon chrony cockpit-ws cron memcached nfs-common openssh-server polkitd postfix postgresql-common'
daemons="$daemons redis-server rpcbind rsyslog tomcat10 uuid-runtime"

# shellcheck disable=SC2016 # the hook's shell expands them
download='mkdir "$1/srv/repository" && cd "$1/srv/repository" && APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get download'
"$(dirname "$0")/debian-tree.sh" "$suite" "$tree" --include="$daemons postgresql" --customize-hook="$download libc6 $daemons"
