# A member that clients reach by a name. e2e/programs has a real balancer.
echo '127.0.0.1 localhost coordd.example.com' >/run/hosts
mount --bind /run/hosts /etc/hosts
export no_proxy='*'
coordctl secret new /etc/coordd/secret
coordd --secret-file /etc/coordd/secret --client-names coordd.example.com
await 'coordctl credentials new first --role lock-viewer'
example programs '$ coordctl credentials new'
example programs '$ coordctl secret ca'
coordctl --credentials shop put /shop/open yes
