# The examples for the members of a cluster, and for proxies in front of it. The reader is root on a member.
three_machines
use_secret
rev=$(coordctl put team-a/key value -w json | jq .header.revision)
help 'coordctl endpoint health *'
help 'coordctl *endpoint *' 1200=$rev
help 'coordctl member list *' | has n3
help 'coordctl member plan' | has n3
help 'coordctl * move-leader *'
help 'coordctl --endpoints * backup run *' until 'coordctl backup verify /var/lib/coordd-backup'

coordctl credentials new app --prefix team-a/
proxied() { coordctl --credentials app --endpoints 127.0.0.1:23790 --dial-timeout 10s get "$1" | has value; }
help 'coordd gateway start --endpoints *' until 'proxied team-a/key'
help 'coordd grpc-proxy start *--namespace *' until 'proxied key'
help 'coordd grpc-proxy start *--secret-file *' until 'proxied team-a/key'

join_cluster 4
await 'coordctl member plan | has n4'
help 'coordctl member keep *'
coordctl member keep --resume
ssh() { :; }
help 'coordctl member retire *'
