package main

import (
	"context"
	"io"
	"net"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/local"
)

// delayedBy writes each piece of a connection a time after it was read, without holding up the next piece.
func delayedBy(delay time.Duration) local.Forward {
	type piece struct {
		bytes []byte
		due   time.Time
	}

	return func(_ context.Context, target io.Writer, caller net.Conn) {
		const maxPieces = 256
		pieces := make(chan piece, maxPieces)
		go func() {
			defer close(pieces)
			buffer := make([]byte, 32<<10)
			for n, err := caller.Read(buffer); err == nil; n, err = caller.Read(buffer) {
				pieces <- piece{slices.Clone(buffer[:n]), time.Now().Add(delay)}
			}
		}()

		for p := range pieces {
			time.Sleep(time.Until(p.due))
			_, _ = target.Write(p.bytes) // the proxy then closes the caller too
		}
	}
}
