on_client COORDCTL --lock-prefix nightly
coordctl run --lock nightly-backup -- sleep infinity &
await 'coordctl locks | has holding'
on_client COORDCTL --role lock-viewer
example COORDCTL '$ coordctl locks' | has 'lock nightly-backup'
on_client NAMES --lock-prefix nightly-backup
example NAMES '$ coordctl run' 2>&1 | has 'is separate from the lock'
