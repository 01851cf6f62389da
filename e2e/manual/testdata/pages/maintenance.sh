on_member MAINTENANCE
old=$(coordctl put greeting hello -w json | jq .header.revision)
coordctl put greeting again
example MAINTENANCE 'rev='
(! coordctl get greeting --rev "$old" 2>&1) | has compacted
example MAINTENANCE 'coordctl retention' | has 'Retention: 7 days'
example MAINTENANCE 'coordctl defrag' | has defragment
