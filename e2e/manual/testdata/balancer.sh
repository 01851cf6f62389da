# A member that clients reach by a name. e2e/programs has a real balancer.
echo '127.0.0.1 localhost coordd.example.com' >/run/hosts
mount --bind /run/hosts /etc/hosts
export no_proxy='*'
coordctl secret new /etc/coordd/secret
coordd --secret-file /etc/coordd/secret --client-names coordd.example.com
await 'coordctl credentials new first --role lock-viewer'
coordctl credentials new shop --prefix /shop/ --client-urls https://coordd.example.com:2379 >shop.log 2>&1
has "For names below /shop/, this user's 'coordctl run --lock' and 'etcdctl lock' wait for each other." <shop.log
has 'Wrote the credentials of shop to the directory shop, for https://coordd.example.com:2379' <shop.log
example programs '$ coordctl secret ca'
coordctl --credentials shop put /shop/open yes
