on_client clients --lock-prefix jobs/
example clients 'coordctl run'

# Without a network, the clone's go.mod stands in for what go mod tidy would write.
export GOFLAGS="$GOFLAGS -mod=mod" GOPROXY=off GONOSUMDB='*'
sed '1s/.*/module reader/' "$CLONE/go.mod" >go.mod
cp "$CLONE/go.sum" .
example clients 'go mod edit'
cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

func main() {
	ctx := context.Background()
	if os.Args[1] == "README" {
		client, connectErr := recipes.Connect(ctx, "")
		if connectErr != nil {
			log.Fatal(connectErr)
		}
GO
text README 'err := recipes.WithLock' >>main.go
echo 'if err != nil { log.Fatal(err) }} else {' >>main.go
text clients 'client, err :=' >>main.go
echo '}}' >>main.go
go build -ldflags '-s -w'
./reader clients | has 'working with f1:'
on_client README --lock-prefix report
./reader README | has 'working with f1:'

# Without credentials, the program calls an open member on its own machine.
unset COORDD_CREDENTIALS
ip netns exec m4 coordd >open.log 2>&1 &
await 'ip netns exec m4 coordctl endpoint health'
ip netns exec m4 ./reader README | has 'working with f1:'

# The program for an address, which is built from the vendored copy alone.
ip netns exec m4 coordd --data-dir other --listen-client-urls http://127.0.0.1:3379 --advertise-client-urls http://127.0.0.1:3379 \
	--listen-peer-urls http://127.0.0.1:3380 >other.log 2>&1 &
cat >main.go <<'GO'
package main

import (
	"context"
	"log"
	"log/slog"
	"os"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/fence"
)

func main() {
	ctx := context.Background()
GO
text clients 'slog.SetDefault' >>main.go
text clients 'endpoints :=' 10.0.0.1:2379=127.0.0.1:3379 10.0.0.2:2379=127.0.0.1:3379 10.0.0.3:2379=127.0.0.1:3379 >>main.go
echo 'log.Print("locked: ", recipes.WithLock(ctx, client, "x", func(context.Context, fence.Token) error { return nil }))}' >>main.go
example clients 'go mod vendor'
sed -i "s|$CLONE|/no/such/clone|" go.mod vendor/modules.txt
go build -mod=vendor -ldflags '-s -w'
ip netns exec m4 ./reader | has '"msg":"locked: <nil>"'
