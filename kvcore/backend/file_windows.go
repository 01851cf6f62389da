package backend

import (
	"errors"
	"math"
	"os"
)

// On Windows this package only reads stores, see openFile. So it needs neither locks nor free space.

func lockShared(*os.File) error { return nil }

func lockExclusive(*os.File) error { return nil }

func duplicate(*os.File) (*os.File, error) { return nil, errors.ErrUnsupported }

func unlock(*os.File) {}

func addressSpace() uint64 { return math.MaxUint }

func freeBytes(string) (uint64, error) { return 0, errors.ErrUnsupported }
