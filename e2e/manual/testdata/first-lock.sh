mkdir /etc/coordd
coordctl secret new /etc/coordd/secret # from another tutorial
unset -f coordd # the page starts it in the background
example first-lock 'coordd 2>'
await 'coordctl endpoint health'
example first-lock 'coordctl run --lock report -- printenv'
example first-lock 'sqlite3 report.db "CREATE'
text first-lock 'changed=' >write.sh
example first-lock 'coordctl run --lock report --ttl'
await 'test -s a.token'
example first-lock 'coordctl locks'
example first-lock 'kill -STOP'
example first-lock 'coordctl run --lock report -- sh write.sh'
example first-lock 'COORDD_SORT_KEY='
example first-lock 'kill -CONT'
wait $A || code=$?
test "$code" = 125
