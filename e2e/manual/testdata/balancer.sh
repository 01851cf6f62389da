# A member that clients reach by a name. e2e/programs has a real balancer.
echo '127.0.0.1 localhost store.example.com' >/run/hosts
mount --bind /run/hosts /etc/hosts
export no_proxy='*'
coordctl secret new /etc/coordd/secret
example BALANCER 'coordd --secret-file'
await 'coordctl credentials new first --role lock-viewer'
example BALANCER '$ coordctl credentials new'
example BALANCER '$ curl'
coordctl --credentials shop put /shop/open yes
