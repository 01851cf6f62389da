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
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "the members of the store, separated by commas")
	flag.Parse()
	if err := run(strings.Split(*endpoints, ",")); err != nil {
		log.Fatal(err)
	}
}

func run(endpoints []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	if err != nil {
		return err
	}
	defer client.Close()

	err = recipes.Run(ctx, client, nil, func(ctx context.Context, session *recipes.Session) error {
		today := time.Now().UTC().Truncate(24 * time.Hour) // the same on every host
		ran, err := recipes.NewMutex(session, "cleanup", nil).RunOnce(ctx, today, func(context.Context, *recipes.Hold) error {
			log.Print("cleaning up") // your work; return early when its context ends
			return nil
		})
		log.Print("it ran on this host: ", ran)
		return err
	})
	if ctx.Err() != nil {
		return nil // stopped by a signal
	}
	return err
}
