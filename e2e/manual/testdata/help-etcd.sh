# The examples for etcd and its data.
addresses 10.0.0.{1,2,3}
start_etcd() {
	etcd "$@" >>etcd.log 2>&1 &
	echo $! >>pids
}
for m in a:1 b:2 c:3; do
	client=http://10.0.0.${m#*:}:2379 peer=http://10.0.0.${m#*:}:2380
	start_etcd --name "${m%:*}" --initial-cluster a=http://10.0.0.1:2380,b=http://10.0.0.2:2380,c=http://10.0.0.3:2380 \
		--listen-client-urls "$client" --advertise-client-urls "$client" --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer"
done
await 'coordctl --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 endpoint health'
coordctl --endpoints 10.0.0.1:2379 snapshot save backup.db
stop
help 'coordctl convert a.etcd *'

systemctl() { start_etcd --data-dir /var/lib/etcd; }
help 'etcdutl snapshot restore *'
help 'systemctl start etcd'
await 'coordctl endpoint health'
help 'coordctl epoch bump'
stop
help 'coordctl convert *'; rm -rf /var/lib/coordd-new

start_etcd
await 'coordctl downgrade validate 3.6' # etcd first decides on the cluster's version
help 'coordctl downgrade *'
