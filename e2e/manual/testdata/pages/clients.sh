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
GO
text README 'client, err :=' >>main.go
echo '} else {' >>main.go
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
