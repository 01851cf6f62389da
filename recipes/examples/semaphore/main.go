// Command semaphore works until it is stopped. At most three of its processes work at a time; the others wait.
package main

import (
	"context"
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
	flag.Parse()
	if err := run(*folder, *endpoints); err != nil {
		log.Fatal(err)
	}
}

func run(folder, endpoints string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	members := strings.FieldsFunc(endpoints, func(r rune) bool { return r == ',' })
	client, err := connection.Open(ctx, members, connection.Identity{Folder: folder})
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
