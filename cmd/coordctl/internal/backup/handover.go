package backup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/fileowner"
	"github.com/coordd/coordd/recipes/input"
)

const (
	// serviceDataDir is the data directory of coordd.service.
	serviceDataDir = "/var/lib/coordd"
	// serviceDirectories matches the directories of the packaged units, and those that the manual puts beside them.
	serviceDirectories = serviceDataDir + "*"
)

// handover gives the files that root writes into a directory to the user who needs them. That user may replace any of them
// with a link meanwhile. So the handover opens its base before root writes, and never leaves it.
type handover struct {
	dir  string            // as the command line names it
	base *os.Root          // dir or, if that was missing, its nearest ancestor
	top  string            // the tree in base that changes its owner
	to   fileowner.Account // root: nothing changes
}

// planHandover chooses the owner of dir, or else the service if dir is one of its directories or lies in one. It returns nil
// if this process is not root's, and if dir cannot be opened: the command reports that when it writes.
func planHandover(dir string, service fileowner.Account) *handover {
	path, err := filepath.Abs(dir)
	if err != nil || dir == "" || os.Geteuid() != 0 {
		return nil
	}
	h := &handover{dir: dir, top: "."}
	for h.base, err = os.OpenRoot(path); errors.Is(err, fs.ErrNotExist); h.base, err = os.OpenRoot(path) {
		path, h.top = filepath.Dir(path), filepath.Base(path)
	}
	if err != nil {
		return nil
	}
	var owner fileowner.Account
	if info, err := h.base.Stat("."); err == nil {
		owner = fileowner.Of(info)
	}
	isOfService, _ := filepath.Match(serviceDirectories, filepath.Join(path, h.top)) // the pattern is valid
	switch {
	case h.top == "." && !owner.IsRoot():
		h.to = owner
	case isOfService, owner.UID == service.UID:
		h.to = service
	}
	return h
}

func (h *handover) isFor(a fileowner.Account) bool {
	return h != nil && !a.IsRoot() && h.to.UID == a.UID
}

func (h *handover) close() {
	if h != nil {
		_ = h.base.Close() // a directory has nothing to flush
	}
}

// finish changes the owner, and says so. A failure is only a warning, because the data are complete.
func (h *handover) finish(r cli.Request) {
	switch {
	case h == nil:
	case h.to.IsRoot():
		r.Notef("The files in %s belong to root. If coordd runs as another user: chown -R %s: %s", h.dir, fileowner.ServiceUser, input.ShellWord(h.dir))
	default:
		if err := h.chownAll(); err != nil {
			r.Notef("Warning: %v. Run: chown -R %s %s", err, h.to, input.ShellWord(h.dir))
			return
		}
		r.Notef("The files in %s belong to user %s", h.dir, h.to)
	}
}

func (h *handover) chownAll() error {
	return fs.WalkDir(h.base.FS(), h.top, func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
		case entry.IsDir() && name == "lost+found":
			return fs.SkipDir
		case entry.IsDir(), entry.Type().IsRegular():
			err = h.chown(name)
		}
		if errors.Is(err, fs.ErrNotExist) { // a running backup deletes files
			return nil
		}
		return err
	})
}

// chown gives away a file of root, durably. It leaves out a file with a second name, which may lie outside of the base.
func (h *handover) chown(name string) error {
	file, err := h.base.Open(name)
	if err != nil {
		return err
	}
	defer file.Close() // nothing was written
	info, err := file.Stat()
	if err != nil || !fileowner.Of(info).IsRoot() || fileowner.HasHardLinks(info) {
		return err
	}
	if err := file.Chown(h.to.UID, h.to.GID); err != nil {
		return err
	}
	return file.Sync()
}
