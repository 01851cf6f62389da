package disk

import (
	"errors"
	"os"
)

func tryLock(*os.File, bool) error {
	return errors.New("data directories do not work on Windows: run this command on Linux or macOS")
}
