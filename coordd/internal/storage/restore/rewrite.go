package restore

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

// Rewrite changes the backup at path so that members of an etcd release start on it. The new
// backup is durable on return. After an error, the file is no backup any more.
func Rewrite(path string, release kvcore.Release) (err error) {
	if err := CheckSum(path); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("restore: write %s for etcd %s: %w", path, release, err)
		}
	}()
	b, err := backend.AdoptBolt(path)
	if err != nil {
		return err
	}
	err = kvcore.MarkRelease(b, release)
	storeBytes, _ := b.Size()
	if err := errors.Join(err, b.Close()); err != nil {
		return err
	}
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	sum := sha256.New()
	if err = file.Truncate(storeBytes); err == nil { // the old checksum may follow the pages, or space that bbolt has reserved
		_, err = io.Copy(sum, file)
	}
	if err == nil {
		_, err = file.Write(sum.Sum(nil))
	}
	return errors.Join(err, file.Sync(), file.Close())
}
