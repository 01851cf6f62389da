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
	"github.com/coordd/coordd/recipes/fence/fencefile"
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "the members of the store, separated by commas")
	path := flag.String("report", "report.txt", "the file that the lock protects")
	flag.Parse()
	if err := run(strings.Split(*endpoints, ","), *path); err != nil {
		log.Fatal(err)
	}
}

func run(endpoints []string, path string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	if err != nil {
		return err
	}
	defer client.Close()

	err = recipes.Run(ctx, client, nil, func(ctx context.Context, session *recipes.Session) error {
		mutex := recipes.NewMutex(session, "report", nil)
		return mutex.WithHold(ctx, func(ctx context.Context, hold *recipes.Hold) error {
			report := fencefile.File{Path: path, Resource: mutex.Resource()}
			if err := report.Advance(ctx, hold.Token()); err != nil { // from now on it refuses earlier holders
				return err
			}
			text := fmt.Appendln(nil, "written with token", hold.Token()) // your work
			return report.WriteFile(ctx, hold.Token(), text, 0o644)
		})
	})
	if ctx.Err() != nil {
		return nil // stopped by a signal
	}
	return err
}
