// Command election campaigns until it is stopped. One of its processes leads at a time, and other programs find the
// leader's address with recipes.Leader.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/fence"
)

func main() {
	folder := flag.String("credentials", os.Getenv(credentials.Variable), "a directory from 'coordctl credentials new'")
	endpoints := flag.String("endpoints", "", "the members, separated by commas (default: those of the directory, or 127.0.0.1:2379)")
	address := flag.String("address", "10.0.0.7:9000", "where others reach this program")
	flag.Parse()
	if err := run(*folder, *endpoints, *address); err != nil {
		log.Fatal(err)
	}
}

func run(folder, endpoints, address string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	members := strings.FieldsFunc(endpoints, func(r rune) bool { return r == ',' })
	client, err := connection.Open(ctx, members, connection.Identity{Folder: folder})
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
		if err != nil && !errors.Is(err, recipes.ErrLost) {
			return err
		}
		log.Print("the term has ended; campaigning again")
	}
}
