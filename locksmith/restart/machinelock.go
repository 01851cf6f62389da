package restart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// lockInterval is how often lockMachine retries while another process holds the lock.
const lockInterval = 250 * time.Millisecond

// lockMachine prevents other restarts of the group on this machine until the file is closed
// or the process ends. So an existing record of this machine is that of an ended restart.
func lockMachine(ctx context.Context, dir, group string) (*os.File, error) {
	for {
		file, err := tryLockMachine(dir, group)
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return file, err
		}
		select {
		case <-time.After(lockInterval):
		case <-ctx.Done():
			return nil, err
		}
	}
}

// tryLockMachine returns syscall.EWOULDBLOCK if another process holds the lock.
func tryLockMachine(dir, group string) (*os.File, error) {
	dirErr := os.MkdirAll(dir, 0o755)
	// Programs that the restart runs do not inherit the lock: Go opens files with
	// O_CLOEXEC.
	file, err := os.OpenFile(filepath.Join(dir, "restart-"+url.QueryEscape(group)+".lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("restart: %w", cmp.Or(dirErr, err))
	}
	if err := tryLock(file); err != nil {
		return nil, errors.Join(fmt.Errorf("restart: lock %s: %w", file.Name(), err), file.Close())
	}
	return file, nil
}
