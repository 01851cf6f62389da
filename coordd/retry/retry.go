// Package retry repeats an attempt at a fixed interval.
package retry

import (
	"context"
	"time"
)

// Until calls attempt until it returns true, with a pause between two calls. It returns false if ctx ends first.
func Until(ctx context.Context, pause time.Duration, attempt func() (done bool)) bool {
	for !attempt() {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return false
		}
	}
	return true
}
