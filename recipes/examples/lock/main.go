// Command lock writes a report while it holds a lock. The write is fenced: if the program pauses until another one has
// the lock, the file refuses it.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencefile"
)

func main() {
	folder := flag.String("credentials", os.Getenv(credentials.Variable), "a directory from 'coordctl credentials new'")
	endpoints := flag.String("endpoints", "", "the members, separated by commas (default: those of the directory, or 127.0.0.1:2379)")
	path := flag.String("report", "report.txt", "the file that the lock protects")
	flag.Parse()
	if err := run(*folder, *endpoints, *path); err != nil {
		log.Fatal(err)
	}
}

func run(folder, endpoints, path string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	members := strings.FieldsFunc(endpoints, func(r rune) bool { return r == ',' })
	client, err := connection.Open(ctx, members, connection.Identity{Folder: folder})
	if err != nil {
		return err
	}
	defer client.Close()

	err = recipes.WithLock(ctx, client, "report", func(ctx context.Context, token fence.Token) error {
		report := fencefile.File{Path: path, Resource: token.Fields().Resource}
		if err := report.Advance(ctx, token); err != nil { // from now on it refuses earlier holders
			return err
		}
		text := fmt.Appendln(nil, "written with token", token) // your work
		return report.WriteFile(ctx, token, text, 0o644)
	})
	if ctx.Err() != nil {
		return nil // stopped by a signal
	}
	return err
}
