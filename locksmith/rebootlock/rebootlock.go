// Package rebootlock is the earlier form of [slots.Semaphores].
package rebootlock

import (
	"context"
	"errors"
	"fmt"

	"github.com/coordd/coordd/locksmith/slots"
)

// Keys is slots.SemaphoreKeys.
const Keys = slots.SemaphoreKeys

// ErrRefused says that a swap is not allowed.
var ErrRefused = errors.New("rebootlock: refused")

// Lock is slots.Semaphores.
type Lock slots.Semaphores

func (l *Lock) Read(ctx context.Context, group string) (string, int64, error) {
	return slots.Semaphores(*l).Read(ctx, group)
}

func (l *Lock) Groups(ctx context.Context) ([]string, error) { return slots.Semaphores(*l).Groups(ctx) }

func (l *Lock) Swap(ctx context.Context, group string, index int64, value string) (int64, error) {
	changed, refusal, err := slots.Semaphores(*l).Swap(ctx, group, index, value)
	if refusal != "" {
		return 0, fmt.Errorf("%w: %s", ErrRefused, refusal)
	}
	return changed, err
}
