package worker

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func (w *worker) install(ctx context.Context) error {
	before := offeredConfigs("/etc")
	err := w.changePackages(ctx)
	w.report.KeptConfigs = keptConfigs(before, offeredConfigs("/etc"))
	w.logList("Kept configuration files", w.report.KeptConfigs)
	if err != nil {
		return err
	}
	if w.report.ID != "" {
		w.warn("cannot remove the downloads", removeRecord())
	}
	return w.restartServices(ctx)
}

func (w *worker) changePackages(ctx context.Context) error {
	if w.report.Interrupted {
		if err := w.manager.repair(ctx); err != nil {
			fmt.Fprintf(w.runner.log, "%v. The upgrade will try to repair this.\n", err)
		}
	}
	in, err := w.chooseIndex(ctx)
	if err != nil {
		return err
	}
	removed, err := w.manager.removeKernels(ctx)
	w.warn("cannot remove unused kernels", err)
	w.report.RemovedKernels = describe(removed)
	if err := w.manager.upgrade(ctx, in); err != nil {
		return err
	}
	w.warn("cannot remove unused packages", w.manager.autoremove(ctx))
	// A package manager can succeed although it has left out an update.
	rest, err := w.manager.resolve(ctx, in)
	w.report.KeptBack = describe(rest.keptBack)
	w.lastPlan = rest
	return err
}

// chooseIndex returns the requested record if that is still valid or, without a request, a fresh index.
func (w *worker) chooseIndex(ctx context.Context) (index, error) {
	if w.report.ID == "" {
		warning, err := w.manager.refresh(ctx, systemIndex)
		w.addWarning(warning)
		return systemIndex, err
	}
	_, err := w.resolveRecord(ctx)
	return recordedIndex, err
}

// offeredConfigs finds the files that dpkg, ucf and RPM have put beside edited configuration files.
func offeredConfigs(dir string) map[string]fs.FileInfo {
	found := map[string]fs.FileInfo{}
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { // the function returns no error
		if slices.Contains([]string{".dpkg-dist", ".ucf-dist", ".rpmnew"}, filepath.Ext(path)) {
			if info, err := os.Lstat(path); err == nil {
				found[path] = info
			}
		}
		return nil
	})
	return found
}

// keptConfigs returns the configuration files that got a new offer between two calls of offeredConfigs.
func keptConfigs(before, after map[string]fs.FileInfo) []string {
	var kept []string
	for path, info := range after {
		if old, ok := before[path]; !ok || !os.SameFile(old, info) || !old.ModTime().Equal(info.ModTime()) {
			kept = append(kept, strings.TrimSuffix(path, filepath.Ext(path)))
		}
	}
	slices.Sort(kept)
	return kept
}
