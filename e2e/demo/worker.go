package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencefile"
)

const (
	lockName = "counter"

	// exitRefused is the exit code of a worker whose write the file has refused.
	exitRefused = 3
)

// work is the program of a worker process. Under the lock, it adds one to the number in a file. It prints a line after the read and
// another after the write. Between them it waits for a line of input, so that the demo can freeze it there.
func work(ctx context.Context, endpoints []string, path string) error {
	client, err := connection.Open(ctx, endpoints, connection.Identity{})
	if err != nil {
		return err
	}
	defer client.Close()

	return recipes.WithLock(ctx, client, lockName, func(ctx context.Context, token fence.Token) error {
		file := fencefile.File{Path: path, Resource: token.Fields().Resource}
		if err := file.Advance(ctx, token); err != nil {
			return err
		}
		n, err := readNumber(path)
		if err != nil {
			return err
		}
		fmt.Printf("holds the lock with token %d, and reads %d\n", token.Fields().Revision, n)
		bufio.NewScanner(os.Stdin).Scan()

		// The write ignores the loss of the lock, like a request that is already on its way to a database.
		err = file.WriteFile(context.WithoutCancel(ctx), token, []byte(strconv.Itoa(n+1)), 0o600)
		if errors.Is(err, fence.ErrStale) {
			fmt.Printf("tries to write %d, but the file refuses its old token\n", n+1)
		} else if err == nil {
			fmt.Printf("writes %d\n", n+1)
		}
		return err
	})
}

func readNumber(path string) (int, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(text))
}
