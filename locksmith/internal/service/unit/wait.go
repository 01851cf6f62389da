package unit

import (
	"context"
	"os"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// While lock-timer@ runs, each start of its job waits for lock-wait@. Package timer decides which of them may go on.

const (
	// servingFile makes lock-wait@ wait. systemd removes it when lock-timer@ has ended.
	servingFile = "serving"
	// servingMark is the content of that file. It must stay, for the same reason as [standby.Mark].
	servingMark = "each start waits\n"
)

// HoldBackStarts makes each start of the unit wait in lock-wait@, for as long as this process lives.
func (u *Unit) HoldBackStarts() error {
	return os.WriteFile(u.Path(servingFile), []byte(servingMark), 0o600)
}

// WaitUnit returns the instance of lock-wait@.
func (u *Unit) WaitUnit() string { return "lock-wait@" + u.Name }

// HasWaitingStart reports whether lock-wait@ holds back a start of the service s.
func (u *Unit) HasWaitingStart(ctx context.Context, s *systemd.Unit) bool {
	if !s.HasJob || s.IsDeactivating() || !u.Has(servingFile) {
		return false
	}
	wait, err := u.ReadOf(ctx, u.WaitUnit())
	return err == nil && wait.HasJob
}
