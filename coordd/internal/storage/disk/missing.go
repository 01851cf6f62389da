package disk

import (
	"errors"
	"io/fs"
	"os"
)

func (osFS) IsMissing(name string, open File) bool {
	named, err := os.Stat(name)
	if err != nil { // a volume that is gone answers with EIO, ESTALE or ENOTCONN
		return !errors.Is(err, fs.ErrPermission)
	}
	file, ok := open.(osFile)
	if !ok {
		return false
	}
	opened, err := file.Stat()
	return err == nil && !os.SameFile(named, opened)
}

// IsMissing implements FS. It is always false, because no other program can delete these files.
func (*Memory) IsMissing(string, File) bool { return false }
