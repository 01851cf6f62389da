// Command semaphore works until it is stopped. At most three of its processes work at a time; the others wait.
package main

import (
	"context"
	"flag"
	"log"
	"os/signal"
	"strings"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

func main() {
	endpoints := flag.String("endpoints", "", "the members of a store without users, separated by commas")
	flag.Parse()
	if err := run(*endpoints); err != nil {
		log.Fatal(err)
	}
}

func run(endpoints string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	client, err := connect(ctx, endpoints)
	if err != nil {
		return err
	}
	defer client.Close()

	err = recipes.WithSemaphore(ctx, client, "downloads", 3, func(ctx context.Context, _ fence.Token) error {
		log.Print("downloading, with at most two others")
		<-ctx.Done() // your work
		return nil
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
