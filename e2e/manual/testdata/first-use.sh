# The front page, and what a reader tries with its one member.
go() { if [ "$1" = install ]; then GOBIN=$PWD/programs command go -C "$CLONE" "$@"; else command go "$@"; fi; }
mkdir programs
PATH=$PWD/programs:$PATH
example README 'go install' | has 'one at a time'
programs/locksmithctl --version
example CLIENTS 'coordctl --endpoints' | has 'working with f1:'
example COMPATIBILITY 'curl' | has revision
coordctl get foo | has bar

# The clone stands in for the published module.
mkdir module
cd module
export GOFLAGS="$GOFLAGS -mod=mod" GOPROXY=off GONOSUMDB='*'
sed '1s/.*/module reader/' "$CLONE/go.mod" >go.mod
cp "$CLONE/go.sum" .
go mod edit -replace "github.com/coordd/coordd=$CLONE"
example README 'go get'
example CLIENTS 'go get'
cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

func main() {
	ctx := context.Background()
GO
text README 'client, err :=' >>main.go
echo '{' >>main.go
text CLIENTS 'client, err :=' >>main.go
echo '}}' >>main.go
go run . | grep -c 'working with f1:' | has 2
cd ..

coordctl run --lock nightly-backup -- sleep infinity &
await 'coordctl locks | has holding'
example COORDCTL '$ coordctl locks' | has 'lock nightly-backup'
example NAMES '$ coordctl run' 2>&1 | has 'is separate from the lock'

coordctl put /teams/a/key value
example LIMITS 'coordctl du' | has /teams/a/
example MAINTENANCE 'rev='
(! coordctl get greeting --rev 2 2>&1) | has compacted
example MAINTENANCE 'coordctl retention' | has 'Retention: 7 days'
example MAINTENANCE 'coordctl defrag' | has defragment

example MONITORING 'coordctl endpoint health' | has 'is healthy'
example MONITORING 'curl' | has coordd_
cp "$CLONE"/docs/prometheus-*.yaml .
text MONITORING 'rule_files' >prometheus.yaml
promtool check config prometheus.yaml
