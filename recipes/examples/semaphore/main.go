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
		downloads := recipes.NewSemaphore(session, "downloads", &recipes.SemaphoreOptions{Limit: 3})
		return downloads.WithHold(ctx, 1, func(ctx context.Context, _ *recipes.Hold) error {
			log.Print("downloading, with at most two others")
			<-ctx.Done() // your work
			return nil
		})
	})
	if ctx.Err() != nil {
		return nil // stopped by a signal
	}
	return err
}
