package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/filelock"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager"
)

const (
	cacheDir            = "/var/cache/locksmith"
	recordDir           = cacheDir + "/record"
	recordedIndex index = recordDir
	recordFile          = "record.json" // in recordDir; it is written last

	// checkTimeout limits the search for withdrawn versions, during which the machine may hold a slot.
	checkTimeout = 30 * time.Second
)

// record says what the recorded index has resolved to.
type record struct {
	ID         string `json:"id"`
	IsResolved bool   `json:"resolved"` // false if the machine needed a repair: then only the index binds it
	Packages   []pkg  `json:"packages"`
	Warning    string `json:"warning,omitempty"` // of the refresh; each later step reports it
}

// goneError says why a record cannot be installed.
type goneError string

func (e goneError) Error() string { return string(e) }

func loadRecord(id string) (record, error) {
	var r record
	if _, err := statedir.Dir(recordDir).ReadJSON(recordFile, &r); err != nil || r.ID != id {
		return record{}, goneError("the recorded versions are no longer in " + cacheDir)
	}
	return r, nil
}

// removeRecord first removes the file that makes a record valid, in case it is killed halfway.
func removeRecord() error {
	if err := os.RemoveAll(statedir.Dir(recordDir).Path(recordFile)); err != nil {
		return err
	}
	return os.RemoveAll(recordDir)
}

// exclusively runs a step when no other step uses the record, and no other program changes packages.
func (w *worker) exclusively(ctx context.Context, step func(context.Context) error) error {
	if err := os.MkdirAll(cacheDir, 0o755); err != nil {
		return err
	}
	lock, err := os.OpenFile(cacheDir+"/lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()
	err = w.runner.await(ctx, func() string {
		if errors.Is(filelock.Try(lock), syscall.EWOULDBLOCK) {
			return lock.Name()
		}
		return w.runner.busyLock()
	})
	if err != nil {
		return err
	}
	if err := w.manager.configure(ctx); err != nil {
		return err
	}
	if w.report.Interrupted, err = w.manager.isInterrupted(ctx); err != nil {
		return err
	}
	return step(ctx)
}

func (w *worker) prepare(ctx context.Context) error {
	switch w.report.Step {
	case pkgmanager.Record:
		return w.record(ctx)
	case pkgmanager.Download:
		return w.download(ctx)
	}
	return errors.New("the agent has requested no preparation: run locksmithctl rollout start --update")
}

func (w *worker) record(ctx context.Context) error {
	if _, err := loadRecord(w.report.ID); err == nil {
		_, err := w.resolveRecord(ctx)
		return err
	}
	if err := removeRecord(); err != nil {
		return err
	}
	if err := os.Mkdir(recordDir, 0o755); err != nil {
		return err
	}
	warning, err := w.manager.refresh(ctx, recordedIndex)
	if err != nil {
		return err
	}
	w.addWarning(warning)
	r := record{ID: w.report.ID, IsResolved: !w.report.Interrupted, Warning: message(warning)}
	if r.IsResolved {
		packages, err := w.resolve(ctx, recordedIndex)
		if err != nil {
			return err
		}
		r.Packages = packages
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return statedir.Dir(recordDir).Write(recordFile, string(text))
}

// resolveRecord returns the recorded packages that the machine still needs. It returns none if a repair must come first.
func (w *worker) resolveRecord(ctx context.Context) ([]pkg, error) {
	r, err := loadRecord(w.report.ID)
	w.addWarning(r.Warning)
	if err != nil || w.report.Interrupted {
		return nil, err
	}
	needed, err := w.resolve(ctx, recordedIndex)
	if err != nil || !r.IsResolved {
		return needed, err
	}
	if added := without(needed, r.Packages); len(added) > 0 {
		return nil, goneError("the machine has changed, and would install what it has not recorded: " + summary(added))
	}
	// A package drops out if somebody has installed, removed or held it, but also if its repository has a new address.
	if dropped := without(r.Packages, needed); len(dropped) > 0 {
		available, err := w.manager.available(ctx, recordedIndex, names(dropped))
		if err != nil {
			return nil, err
		}
		if lost := without(dropped, available); len(lost) > 0 {
			return nil, goneError("the machine no longer uses the repository of " + summary(lost))
		}
	}
	return needed, nil
}

// download fetches the record. Many repositories keep only the newest version of a package, so a downloaded version
// stays valid when a newer one replaces it. A version that has vanished without a successor was withdrawn.
func (w *worker) download(ctx context.Context) error {
	needed, err := w.resolveRecord(ctx)
	if err != nil {
		return err
	}
	if len(needed) == 0 {
		w.reportOldCode(ctx) // somebody may have installed the updates by hand
		w.warnOfServices(ctx, nil)
		return nil
	}
	downloadErr := w.manager.download(ctx, recordedIndex)
	available, err := w.availableNow(ctx, names(needed))
	if err != nil {
		fmt.Fprintln(w.runner.log, "Cannot check for withdrawn versions:", err)
		return downloadErr
	}
	gone := without(needed, available)
	if downloadErr == nil {
		gone = w.withdrawn(gone, available)
	}
	if len(gone) > 0 {
		return goneError("the repository no longer has " + summary(gone))
	}
	return downloadErr
}

// withdrawn returns those of the vanished packages that have no successor. The successor of a package such as
// linux-image-6.1.0-18-amd64 has another name, so such a package is judged by the metapackage that needs it.
func (w *worker) withdrawn(vanished, available []pkg) []pkg {
	return slices.DeleteFunc(slices.Clone(vanished), func(old pkg) bool {
		return kernelInName.MatchString(old.Name) || slices.ContainsFunc(available, func(p pkg) bool {
			return p.Name == old.Name && w.manager.compareVersions(p.Version, old.Version) > 0
		})
	})
}

func (w *worker) availableNow(ctx context.Context, names []string) ([]pkg, error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if _, err := w.manager.refresh(ctx, systemIndex); err != nil {
		return nil, err
	}
	return w.manager.available(ctx, systemIndex, names)
}
