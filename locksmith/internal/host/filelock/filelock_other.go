//go:build !linux

package filelock

import (
	"errors"
	"os"
)

// Try works only on Linux.
func Try(*os.File) error { return errors.ErrUnsupported }

func isWriteLocked(string) (bool, error) { return false, nil }
