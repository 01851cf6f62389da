// Command runonce runs a job once a day. Start it on every host, for example by cron: one of them runs the job. If that
// host dies or is stopped, another takes over.
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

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
