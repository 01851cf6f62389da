# The page begins with a cluster on which nothing runs, and lets a member fail.
three_machines --quota-backend-bytes 20000000
on_client monitoring --role status-viewer
await 'as_root move-leader --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379 "$(id_of n1)" || true; coordctl status | has "n1 leads"'
example monitoring 'coordctl status
'
help 'coordctl status*'
kill -9 "$(tail -n 1 pids)"
await "{ coordctl status members || true; } | has 'Cause:  connection refused'"
example monitoring 'coordctl status members'
set +o pipefail
example monitoring 'coordctl status -w json'
