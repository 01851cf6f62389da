on_member BACKUP
coordctl put /config/port 80
example BACKUP 'coordctl --endpoints 10.0.0.1:2379 snapshot save backup' | has REVISION

on_client BACKUP --role root
coordctl snapshot save any-member.db
example BACKUP 'coordctl --endpoints 10.0.0.1:2379,' DIR=/var/lib/coordd-backup 2>backup.log &
await 'coordctl backup verify /var/lib/coordd-backup'
example BACKUP 'coordctl backup list' DIR=/var/lib/coordd-backup

on_client COORDCTL --prefix /config/
revision=$(coordctl get /config/port -w json | jq '.kvs[0].mod_revision')
sleep 1
before=$(date +%FT%T)
sleep 1
coordctl put /config/port 8080
example COORDCTL 'coordctl undo' 2026-12-22T10:00=$before 1200=$revision
coordctl get /config/port --print-value-only | grep -x 80
