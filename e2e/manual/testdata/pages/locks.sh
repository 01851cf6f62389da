# on HOST COMMAND...: runs a command with another host name.
on() { unshare --uts sh -c 'hostname "$0" && exec "$@"' "$@"; }

on_client stuck-lock --lock-prefix nightly
on web1 coordctl run --lock nightly-backup --reason 'full backup' -- sleep infinity 2>web1.log &
await 'coordctl locks | has holding'
on web2 coordctl run --lock nightly-backup --reason 'full backup' -- sleep infinity 2>web2.log &
await 'coordctl locks | has waiting'
example stuck-lock 'coordctl locks
'
example stuck-lock 'coordctl locks ask'
await 'has "maintenance at noon" <web1.log'
example stuck-lock 'coordctl locks break'
on_client stuck-lock --role lock-viewer
await 'coordctl locks nightly-backup | grep "holding.*web2"'

on_client recipes --lock-prefix nightly-backup
example recipes 'coordctl run'

on_client run-under-lock --lock-prefix nightly --lock-prefix builders
example run-under-lock 'coordctl run --lock nightly -- echo'
example run-under-lock 'coordctl run --lock nightly -- sh'
example run-under-lock 'coordctl run --lock builders'
example run-under-lock 'coordctl semaphore limit'
coordctl run --lock nightly -- sleep infinity 2>nightly.log &
await 'coordctl locks nightly | has holding'
example run-under-lock 'coordctl run --lock nightly --timeout'

on_client clients --lock-prefix scheduler
on web1 coordctl elect scheduler 10.0.0.7:9000 >leader.log 2>&1 &
await 'coordctl locks scheduler | has holding'
on web2 coordctl elect scheduler 10.0.0.8:9000 >candidate.log 2>&1 &
await 'coordctl locks scheduler | has waiting'
example clients 'coordctl locks'
