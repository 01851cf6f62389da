# Backups of three members, and the way to etcd.
addresses 10.0.0.{1,2,3,4}
export COORDCTL_ENDPOINTS=10.0.0.1:2379
C=a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380
member a 1
member b 2
member c 3
await 'coordctl put /config/port 80'
example BACKUP 'coordctl --endpoints 10.0.0.1:2379 snapshot save backup' | has REVISION
example BACKUP 'coordctl --endpoints 10.0.0.1:2379,' DIR=/var/lib/coordd-backup 2>backup.log &
await 'coordctl backup verify /var/lib/coordd-backup'
example BACKUP 'coordctl backup list' DIR=/var/lib/coordd-backup

sleep 1
before=$(date +%FT%T)
sleep 1
coordctl put /config/port 8080
example COORDCTL 'coordctl undo' 2026-12-22T10:00=$before 1200=2
coordctl get /config/port --print-value-only | grep -x 80

C=new=http://10.0.0.4:2380 member new 4
await 'coordctl --endpoints 10.0.0.4:2379 endpoint health'
example BACKUP 'coordctl --endpoints OLD' OLD=10.0.0.1 NEW=10.0.0.4 >mirror.log 2>&1 &
await 'coordctl --endpoints 10.0.0.4:2379 get /config/port | has 80'

# The comments of the example name these steps.
etcdutl() {
	stop
	for m in a:1 b:2 c:3; do
		client=http://10.0.0.${m#*:}:2379 peer=http://10.0.0.${m#*:}:2380 dir=/var/lib/etcd${m#a:1}
		command etcdutl "$@" --name "${m%:*}" --data-dir "$dir" --initial-advertise-peer-urls "$peer"
		etcd --name "${m%:*}" --data-dir "$dir" --listen-client-urls "$client" --advertise-client-urls "$client" --listen-peer-urls "$peer" >>etcd.log 2>&1 &
		echo $! >>pids
	done
	await 'coordctl endpoint health'
}
example BACKUP 'coordctl --endpoints 10.0.0.1:2379 snapshot save --for-etcd'
coordctl get /config/port | has 80
stop

example BACKUP 'C=a='
coordctl snapshot restore backup.db --name b --data-dir restored --initial-advertise-peer-urls http://10.0.0.2:2380 \
	--initial-cluster "$C" --initial-cluster-token restored-1
member a 1 --data-dir /var/lib/coordd --initial-cluster-token restored-1
member b 2 --data-dir restored --initial-cluster-token restored-1
await 'coordctl get /config/port | has 80'
