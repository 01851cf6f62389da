// Command lock writes a report while it holds a lock. The write is fenced: if the program pauses until another one has
// the lock, the file refuses it.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os/signal"
	"strings"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencefile"
)

func main() {
	endpoints := flag.String("endpoints", "", "the members of a store without users, separated by commas")
	path := flag.String("report", "report.txt", "the file that the lock protects")
	flag.Parse()
	if err := run(*endpoints, *path); err != nil {
		log.Fatal(err)
	}
}

func run(endpoints, path string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	client, err := connect(ctx, endpoints)
	if err != nil {
		return err
	}
	defer client.Close()

	err = recipes.WithLock(ctx, client, "report", func(ctx context.Context, token fence.Token) error {
		report := fencefile.File{Path: path, Resource: token.Fields().Resource}
		if err := report.Advance(ctx, token); err != nil { // from now on it refuses earlier holders
			return err
		}
		text := fmt.Appendln(nil, "written with token", token) // your work
		return report.WriteFile(ctx, token, text, 0o644)
	})
	if ctx.Err() != nil {
		return nil // stopped by a signal
	}
	return err
}

func connect(ctx context.Context, endpoints string) (*clientv3.Client, error) {
	if endpoints == "" {
		return recipes.Connect(ctx, "") // with COORDD_CREDENTIALS, or to 127.0.0.1:2379
	}
	return clientv3.New(clientv3.Config{Endpoints: strings.Split(endpoints, ",")})
}
