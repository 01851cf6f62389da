# Certificates of one's own, and users.
addresses 10.0.0.{1,2}
export COORDD_PEER_SKIP_CLIENT_SAN_VERIFICATION=true # on one machine, a member calls from the other's address
example tls 'new() {'
sign b-peer peer-ca -addext subjectAltName=IP:10.0.0.2
coordd --name b --allow-open --listen-client-urls http://10.0.0.2:2379 --advertise-client-urls http://10.0.0.2:2379 \
	--listen-peer-urls https://10.0.0.2:2380 --initial-advertise-peer-urls https://10.0.0.2:2380 \
	--peer-cert-file b-peer.pem --peer-key-file b-peer-key.pem --peer-trusted-ca-file peer-ca.pem --peer-client-cert-auth \
	--initial-cluster a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,c=https://10.0.0.3:2380
example tls 'coordd --name a'
await 'coordctl --endpoints https://10.0.0.1:2379 --cacert ca.pem --cert client.pem --key client-key.pem endpoint health'
example tls 'coordctl --endpoints https'
stop

# The reader types the same password at each question.
coordd
await 'coordctl endpoint health'
coordctl() { command coordctl "$@" <<<$'secret\nsecret\nsecret'; }
example access 'coordctl user add root'
coordctl --user root put /app/key value
example access 'coordctl --user root role add viewer'
coordctl --user bob get /app/key | has value
(! coordctl --user bob put /app/key other 2>&1) | has 'permission denied'
coordctl --user root role grant-permission viewer readwrite --prefix=true /app/
coordctl --user bob put /app/key other
