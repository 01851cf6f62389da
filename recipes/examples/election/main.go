// Command election campaigns until it is stopped. One of its processes leads at a time, and other programs find the
// leader's address with recipes.Leader.
package main

import (
	"context"
	"errors"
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
	address := flag.String("address", "10.0.0.7:9000", "where others reach this program")
	flag.Parse()
	if err := run(*endpoints, *address); err != nil {
		log.Fatal(err)
	}
}

func run(endpoints, address string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	client, err := connect(ctx, endpoints)
	if err != nil {
		return err
	}
	defer client.Close()

	for {
		err := recipes.Lead(ctx, client, "scheduler", address, func(ctx context.Context, _ fence.Token) error {
			log.Print("leading at ", address)
			<-ctx.Done() // your work
			return nil
		})
		if ctx.Err() != nil {
			return nil // stopped by a signal
		}
		if !errors.Is(err, recipes.ErrLost) {
			return err
		}
		log.Print("campaigning again: ", err)
	}
}

func connect(ctx context.Context, endpoints string) (*clientv3.Client, error) {
	if endpoints == "" {
		return recipes.Connect(ctx, "") // with COORDD_CREDENTIALS, or to 127.0.0.1:2379
	}
	return clientv3.New(clientv3.Config{Endpoints: strings.Split(endpoints, ",")})
}
