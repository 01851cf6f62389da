package setting

import (
	"os"
	"syscall"

	"github.com/coordd/coordd/recipes/connection"
)

// IsReadable reports whether this process can open a file.
func IsReadable(path string) bool {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe without a writer would block
	return err == nil && file.Close() == nil
}

// HasPlain reports whether one of the endpoints rules out TLS.
func HasPlain(endpoints []string) bool { return connection.HasPlain(endpoints) }
