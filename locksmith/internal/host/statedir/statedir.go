// Package statedir reads and writes the small files in which an agent or a unit remembers things across crashes and reboots.
package statedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/coordd/coordd/locksmith/fetch"
)

// Dir is a directory that survives reboots and that only one agent uses. "" is none: it has no
// files, and keeps nothing.
type Dir string

// Default is that of locksmithd.service. Other programs look there for the machine's boots.
const Default Dir = "/var/lib/locksmith"

const maxStateFile = 1 << 20 // bytes

// Path returns the path of a file. Without a directory it is "", which names no file.
func (d Dir) Path(name string) string {
	if d == "" {
		return ""
	}
	return filepath.Join(string(d), name)
}

// Read returns the content of a file, and when it was written.
func (d Dir) Read(name string) ([]byte, time.Time, error) {
	return fetch.File(d.Path(name), maxStateFile)
}

// IsDurable reports whether files last beyond the next boot. A machine that boots over the network
// has /var in memory.
func (d Dir) IsDurable() bool {
	return d != "" && !(strings.HasPrefix(string(d), "/var/") && isInMemory(string(d)))
}

// Write replaces a file. After a crash it has the old content or the new one.
func (d Dir) Write(name, content string) error {
	if d == "" {
		return nil
	}
	f, err := d.create(name + ".new")
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(f.Name(), d.Path(name)); err != nil {
		return err
	}
	dir, err := os.Open(string(d)) // contains the name, so it needs a sync too
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// create creates an empty file that belongs to the owner of the directory. A command may run as root, and the agent as another
// user. So create never opens what has that name already, which may be a link to any file.
func (d Dir) create(name string) (*os.File, error) {
	path := d.Path(name)
	if err := syscall.Unlink(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, &fs.PathError{Op: "unlink", Path: path, Err: err}
	}

	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	if err := giveToOwnerOf(string(d), f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// ReadJSON decodes a file, and returns when it was written. That is zero for
// a missing file, which is no error.
func (d Dir) ReadJSON(name string, value any) (written time.Time, err error) {
	b, written, err := d.Read(name)
	if err == nil {
		err = json.Unmarshal(b, value)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return time.Time{}, fmt.Errorf("agent: %s: %w", name, err)
	}
	return written, nil
}
