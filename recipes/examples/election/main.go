// Command election campaigns until it is stopped. One of its processes leads at a time, and other programs find the
// leader's address with Election.Leader.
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
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "the members of the store, separated by commas")
	address := flag.String("address", "10.0.0.7:9000", "where others reach this program")
	flag.Parse()
	if err := run(strings.Split(*endpoints, ","), *address); err != nil {
		log.Fatal(err)
	}
}

func run(endpoints []string, address string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	if err != nil {
		return err
	}
	defer client.Close()

	err = recipes.Run(ctx, client, nil, func(ctx context.Context, session *recipes.Session) error {
		election := recipes.NewElection(session, "scheduler", nil)
		return election.RunForever(ctx, address, func(ctx context.Context, _ *recipes.Leadership) error {
			log.Print("leading at ", address)
			<-ctx.Done() // your work
			return nil
		})
	})
	if ctx.Err() != nil {
		return nil // stopped by a signal
	}
	return err
}
