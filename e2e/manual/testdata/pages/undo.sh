says keys '--prefix /settings/'
as_root credentials new deploy --prefix /settings/ # the history shows this name
export COORDD_CREDENTIALS=$PWD/deploy
revision=$(coordctl put /settings/port 80 -w json | jq .header.revision)
sleep 1
before=$(date +%FT%T)
sleep 1
coordctl put /settings/port 8080
coordctl put /settings/debug on
example keys 'coordctl history'
example keys 'coordctl undo /settings/ --prefix --to 2026-12-22T10:00 --dry-run' 2026-12-22T10:00=$before
example keys 'coordctl undo /settings/ --prefix --to 2026-12-22T10:00
' 2026-12-22T10:00=$before

as_root snapshot save /var/lib/undo-backup
coordctl del /settings/port
example keys 'coordctl undo /settings/ --prefix --rev' 1200=$revision coordd-backup=undo-backup
coordctl get /settings/port --print-value-only | grep -x 80
example keys 'coordctl debug db' backup.db=/var/lib/undo-backup | has 80
