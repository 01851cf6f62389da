# shellcheck shell=bash
# The reader's PostgreSQL. It refuses to run as root.
postgres=(/usr/lib/postgresql/*/bin)
export PATH=${postgres[-1]}:$PATH PGHOST=/run/database PGUSER=reader
install -d -o nobody $PGHOST
as_nobody() { (cd $PGHOST && setpriv --reuid nobody --regid nogroup --clear-groups "$@"); }
as_nobody initdb -D data -U reader -A trust --no-sync >initdb.log
as_nobody postgres -D data -k $PGHOST -c listen_addresses= -c fsync=off >postgres.log 2>&1 &
await pg_isready

mkdir /etc/coordd
command coordctl secret new /etc/coordd/secret # from another tutorial
unset -f coordd # the page starts it in the background
example shards 'coordd 2>coordd.log'
example shards 'createdb shop'
cp "$CLONE/recipes/examples/outbox/main.go" .

# Without a network, the module of e2e/databases, which has the driver, stands in for what go mod tidy would write.
export GOFLAGS="$GOFLAGS -mod=mod '-ldflags=-s -w'" GOPROXY=off GONOSUMDB='*'
go() {
	case "$1 ${2:-}" in
	'mod init') sed '1,/^module/s/^module .*/module outbox/' "$CLONE/e2e/databases/go.mod" >go.mod ;;
	'mod tidy') sort -u "$CLONE/go.sum" "$CLONE/e2e/databases/go.sum" >go.sum ;;
	*) command go "$@" ;;
	esac
}
example shards 'go mod init'

# The lock "mail" itself is free, so the summary of its shards exits with 1.
coordctl() { command coordctl "$@" || [ "$? $*" = '1 locks mail' ]; }

# sends SHARDS: waits until so many shards have sent further rows.
sends() {
	local before
	before=$(psql -Atc 'SELECT coalesce(max(n), 0) FROM sent')
	await "psql -Atc 'SELECT count(DISTINCT shard) FROM sent WHERE n > $before' | grep -x $1"
}
# holding WORKERS: waits until so many workers are registered, all shards are held, and nobody waits.
holding() { await "coordctl locks >locks && ! grep waiting locks && grep -c holding locks | grep -x $((10 + $1))"; }

await 'coordctl endpoint health'
example shards 'start() {'
holding 5
example shards 'sleep 3; coordctl locks mail'
sends 10

example shards 'psql -qc "ALTER TABLE sent ADD'
await 'grep poison workers.log'
example shards 'sleep 2; grep'
sends 9
holding 5
example shards 'psql -qc "ALTER TABLE sent DROP'
sends 10

example shards 'for name in ada bob cyd dan eve; do kill'
holding 5
sends 10

example shards 'kill -KILL'
holding 3
example shards 'sleep 12; coordctl locks mail'
sends 10
example shards 'kill -CONT'
await 'coordctl locks mail | has bob'

example shards 'kill %coordd; wait'
await "psql -Atc 'SELECT count(*) > 200 FROM outbox' | has t"
example shards 'coordd 2>>coordd.log'
sends 10
await "coordctl locks mail | grep -o '[0-9]* shards:' | xargs | has '3 shards: 3 shards: 2 shards: 2 shards:'"
example shards 'coordctl locks mail'

example shards 'touch stop'
sleep 1
await "psql -Atc 'SELECT count(*) FROM outbox' | grep -x 0"
example shards 'psql <<'
example shards 'for name in bob'
