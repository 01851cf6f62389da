package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/coordd/datatool"
)

// keepNewer gives the backup at path a second name if it may have a revision that the received one lacks, which is to replace it.
func keepNewer(r cli.Request, path, received string) error {
	if isStream(path) {
		return nil
	}
	existing, err := datatool.InspectSnapshot(path)
	if unread, ok := errors.AsType[*fs.PathError](err); ok && !errors.Is(err, fs.ErrNotExist) {
		return keepAs(r, path, ".unreadable", fmt.Sprintf("could not be read (%v), and may be newer", unread.Err))
	}
	if err != nil { // a missing or damaged file is no backup
		return nil
	}
	isLost, err := datatool.LacksRevision(received, existing.Revision)
	if err != nil || !isLost {
		return err
	}
	return keepAs(r, path, fmt.Sprintf(".revision-%d", existing.Revision), fmt.Sprintf("had revision %d, which the member lacks", existing.Revision))
}

// keepAs keeps a file under its name with a suffix, and says why.
func keepAs(r cli.Request, path, suffix, why string) error {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return err
	}
	if err := addName(path, path+suffix); err != nil {
		return exit.WithAdvice(fmt.Errorf("%s %s, and cannot be kept: %w", path, why, err), "save to another file")
	}
	r.Notef("Warning: %s %s. That backup is kept as %s.", path, why, path+suffix)
	return nil
}

// addName links a backup to a name that is unused, or has the same backup. Where links are not possible, it renames the file.
func addName(path, name string) error {
	if _, err := os.Lstat(name); err == nil {
		if isSameBackup(path, name) {
			return nil
		}
		return fmt.Errorf("%s: %w", name, fs.ErrExist)
	}
	if err := os.Link(path, name); err == nil || errors.Is(err, fs.ErrExist) { // another save may have taken the name
		return err
	}
	return os.Rename(path, name)
}

func isSameBackup(a, b string) bool {
	first, ok := backupAt(a)
	second, _ := backupAt(b)
	return ok && first == second
}

// backupAt describes the file at path, if it is an undamaged backup.
func backupAt(path string) (status datatool.SnapshotStatus, ok bool) {
	if isStream(path) {
		return status, false
	}
	status, err := datatool.InspectSnapshot(path)
	return status, err == nil
}
