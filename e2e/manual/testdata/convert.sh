# shellcheck shell=bash
# One member of etcd, with the directory of Debian's package and the default URLs, moves to coordd.
etcd --name a --data-dir /var/lib/etcd/default >>etcd.log 2>&1 &
echo $! >>pids
await 'coordctl put /config/port 80'
stop

{ coordctl convert /var/lib/etcd 2>&1 || true; } | has 'etcd has data in /var/lib/etcd/default'
says move-from-etcd 'coordctl convert /var/lib/etcd/default --to /var/lib/coordd-new'
coordctl convert /var/lib/etcd/default --to /var/lib/coordd-new | has 'member a at http://localhost:2380'

mkdir /var/lib/coordd
says move-from-etcd 'cp -a /var/lib/coordd-new/a/. /var/lib/coordd'
cp -a /var/lib/coordd-new/a/. /var/lib/coordd
text move-from-etcd 'ETCD_NAME=a' >coordd.env
mapfile -t settings <coordd.env
export COORDD_DATA_DIR=/var/lib/coordd "${settings[@]}"
coordd
await 'coordctl get /config/port | has 80'
