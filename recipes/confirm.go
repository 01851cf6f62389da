package recipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
)

// confirmTimeout is how long a resource waits for the store's answer about a token.
const confirmTimeout = 10 * time.Second

// Confirm returns the function for fence.NewConfirmedGuard that asks the store about the tokens of the lock, semaphore or
// election with this name, below its default prefix. The client's user must be able to read its keys and EpochKey.
//
// The function's error is fence.ErrStale if the hold has ended or never existed, fence.ErrIncomparable for a token of
// another cluster or name, and fence.ErrTryAgain if the store has not answered within 10 s, or has refused to.
func Confirm(client *clientv3.Client, name string) fence.Confirm {
	return func(ctx context.Context, token fence.Token) error {
		hold, err := NewRemoteHold(client, token, name)
		if err != nil {
			return errors.Join(fence.ErrIncomparable, err)
		}
		ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
		defer cancel()
		switch standing, _, err := hold.Standing(ctx); {
		case err != nil:
			return fmt.Errorf("%w: %w", fence.ErrTryAgain, err)
		case standing == OtherCluster:
			return fmt.Errorf("%w: %s is of another cluster", fence.ErrIncomparable, token)
		case standing != Current:
			return fmt.Errorf("%w: the store has no holder of %s", fence.ErrStale, token)
		}
		return nil
	}
}
