# /etc/coordd/coordd.yaml, the first of three members: COORDD_CONFIG_FILE in
# coordd.env, or --config-file, names it. The keys are the flags of coordd --help,
# and the file is etcd's. Flags and environment go before it.
# It uses certificates of your own. Without any, two keys are enough: join and secret-file.
name: a
data-dir: /var/lib/coordd

listen-client-urls: https://10.0.0.1:2379
advertise-client-urls: https://10.0.0.1:2379
listen-peer-urls: https://10.0.0.1:2380
initial-advertise-peer-urls: https://10.0.0.1:2380
initial-cluster: a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,c=https://10.0.0.3:2380
initial-cluster-token: production

client-transport-security:
  cert-file: /etc/coordd/a.pem
  key-file: /etc/coordd/a-key.pem
  trusted-ca-file: /etc/coordd/ca.pem
  client-cert-auth: true
peer-transport-security:
  cert-file: /etc/coordd/a-peer.pem
  key-file: /etc/coordd/a-peer-key.pem
  trusted-ca-file: /etc/coordd/peer-ca.pem # signs only members: their port gives out the whole store
  client-cert-auth: true

quota-backend-bytes: 8589934592
auto-compaction-mode: periodic
auto-compaction-retention: 24h
listen-metrics-urls: http://127.0.0.1:2381
