// Command runonce runs a job once a day. Start it on every host, for example by cron: one of them runs the job. If that
// host dies or is stopped, another takes over.
package main

import (
	"context"
	"flag"
	"log"
	"os/signal"
	"strings"
	"syscall"
	"time"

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

	today := time.Now().UTC().Truncate(24 * time.Hour) // the same on every host
	ran, err := recipes.RunOnce(ctx, client, "cleanup", today, func(context.Context, fence.Token) error {
		log.Print("cleaning up") // your work; return early when its context ends
		return nil
	})
	log.Print("it ran on this host: ", ran)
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
