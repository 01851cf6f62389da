package backend

import (
	"errors"
	"os"
)

// On Windows this package only reads stores, see openFile. So it needs neither locks nor free space.

func lockShared(*os.File) error { return nil }

func unlock(*os.File) {}

func freeBytes(string) (uint64, error) { return 0, errors.ErrUnsupported }
