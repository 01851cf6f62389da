//go:build !linux

package restart

import (
	"errors"
	"os"
)

func tryLock(*os.File) error { return errors.ErrUnsupported }
