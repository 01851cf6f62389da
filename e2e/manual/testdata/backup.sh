# Three members move to etcd, which is mirrored to a new cluster. Then they are restored.
addresses 10.0.0.{1,2,3,4}
export COORDCTL_ENDPOINTS=10.0.0.1:2379
C=a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,c=https://10.0.0.3:2380
coordctl secret new /etc/coordd/secret
member a 1
member b 2
member c 3
await 'coordctl put /config/port 80'
coordctl credentials new app --prefix /config/
coordctl snapshot save backup.db

# The page names the steps around the restore.
etcdutl() {
	stop
	for m in a:1 b:2 c:3; do
		client=http://10.0.0.${m#*:}:2379 peer=http://10.0.0.${m#*:}:2380 dir=/var/lib/etcd/default${m#a:1}
		command etcdutl "$@" --name "${m%:*}" --data-dir "$dir" --initial-advertise-peer-urls "$peer" 2>etcdutl.out
		etcd --name "${m%:*}" --data-dir "$dir" --listen-client-urls "$client" --advertise-client-urls "$client" --listen-peer-urls "$peer" >>etcd.log 2>&1 &
		echo $! >>pids
	done
	await 'curl -f http://10.0.0.1:2379/health'
}
example move-from-etcd 'coordctl --endpoints 10.0.0.1:2379 credentials new admin'
example move-from-etcd 'coordctl --endpoints 10.0.0.1:2379 snapshot save'
mkdir -p /var/lib/etcd/default/member # from before the move to coordd
example move-from-etcd 'C=a='
example move-from-etcd 'coordctl --endpoints http://10.0.0.1'
coordctl --endpoints http://10.0.0.1:2379 --user "app:$(cat app/password)" get /config/port | has 80

C=new=https://10.0.0.4:2380 member new 4
await 'coordctl --endpoints 10.0.0.4:2379 credentials new mirror --role root'
export COORDCTL_USER=admin:$(cat admin/password)
example move-from-etcd 'coordctl --endpoints http://OLD' OLD=10.0.0.1 NEW=10.0.0.4 >mirror.log 2>&1 &
unset COORDCTL_USER
await 'coordctl --endpoints 10.0.0.4:2379 get /config/port | has 80'
stop

example restore 'C=a='
coordctl snapshot restore backup.db --name b --data-dir restored --initial-advertise-peer-urls https://10.0.0.2:2380 \
	--initial-cluster "$C" --initial-cluster-token restored-1
member a 1 --data-dir /var/lib/coordd --initial-cluster-token restored-1
member b 2 --data-dir restored --initial-cluster-token restored-1
await 'coordctl --credentials app get /config/port | has 80'
