package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/setting"
)

const (
	maxFileBytes = 1 << 20
	maxDropIns   = 256
)

// folders are the configuration folders, the one with the highest priority first (man systemd.unit has the same order).
var folders = []string{"/etc/locksmith", "/run/locksmith", "/usr/lib/locksmith"}

// files returns the file and the drop-ins to read, in order. The error joins one error for each that cannot be used, and
// for each non-empty file or folder that looks like settings but has a name that is not read.
func files(root string) (found []string, err error) {
	const file, dropIns = "locksmithd.yaml", "locksmithd.yaml.d/"
	var errs []error
	first := map[string]string{} // path by name, in the folder with the highest priority
	for _, folder := range folders {
		for _, below := range []string{"", dropIns} {
			folder := filepath.Join(root, folder, below)
			entries, err := os.ReadDir(folder)
			if err != nil && (!errors.Is(err, fs.ErrNotExist) || isLink(folder)) {
				errs = append(errs, fmt.Errorf("config: %w", err))
			}
			for _, e := range entries {
				name, path := below+e.Name(), filepath.Join(folder, e.Name())
				isSetting := name == file || below != "" && strings.HasSuffix(name, ".yaml")
				switch {
				case isLeftover(e.Name()):
				case isSetting:
					first[name] = cmp.Or(first[name], path)
				case below == "" && !isMisnamed(name), e.IsDir() && !strings.HasSuffix(name, ".d"):
				default:
					if info, err := os.Stat(path); err == nil && info.Size() > 0 {
						wrong := fmt.Errorf("%s: wrong file name: use locksmithd.yaml or locksmithd.yaml.d/*.yaml", path)
						if hidden := setting.Hidden(e.Name()); hidden != nil {
							wrong = fmt.Errorf("%w; %w", wrong, hidden)
						}
						errs = append(errs, wrong)
					}
				}
			}
		}
	}
	if len(first) > maxDropIns {
		return nil, fmt.Errorf("config: %d drop-ins are too many, %d are allowed", len(first), maxDropIns)
	}
	for _, name := range slices.Sorted(maps.Keys(first)) { // begins with the file
		info, err := os.Stat(first[name])
		if err != nil {
			errs = append(errs, fmt.Errorf("config: %w", err))
		} else if info.Mode()&fs.ModeDevice == 0 { // a link to /dev/null hides; as in systemd, every device counts
			found = append(found, first[name])
		}
	}
	return found, errors.Join(errs...)
}

// isMisnamed reports whether a name in /etc/locksmith is almost that of the file or of the folder of drop-ins.
func isMisnamed(name string) bool {
	stem, ending, _ := strings.Cut(strings.ToLower(name), ".")
	if stem != "locksmith" && stem != "locksmithd" || name == "locksmithd.yaml" || name == "locksmithd.yaml.d" {
		return false
	}
	return slices.ContainsFunc([]string{"yaml", "yml", "conf", "json", "toml"}, func(kind string) bool { return strings.HasPrefix(ending, kind) }) || ending == "d"
}

// unreadFiles returns a warning for each file in /etc/locksmith that looks like settings, although neither the agent nor
// a unit reads a file of that name.
func unreadFiles(in *Input) (warnings []string) {
	folder := filepath.Join(in.Root, folders[0])
	entries, _ := os.ReadDir(folder) // files has reported an error
	for _, e := range entries {
		isYAML := strings.HasSuffix(e.Name(), ".yaml") || strings.HasSuffix(e.Name(), ".yml")
		if isYAML && !e.IsDir() && !isMisnamed(e.Name()) && e.Name() != "locksmithd.yaml" && !isLeftover(e.Name()) {
			warnings = append(warnings, filepath.Join(folder, e.Name())+" is not read: wrong file name: use locksmithd.yaml or locksmithd.yaml.d/*.yaml")
		}
	}
	isRead := func(name string) bool {
		return name == filepath.Base(unitVariables) || strings.HasPrefix(name, "restart") && strings.HasSuffix(name, ".env") // of lock-restart@.service
	}
	return append(warnings, setting.Unread(folder, "locksmith.env, or restart.env and restart-UNIT.env", isRead, in.Environ)...)
}

// isLeftover reports whether a file is a leftover of an editor or a package manager, or documentation.
func isLeftover(name string) bool {
	lower := strings.ToLower(name)
	endings := []string{"~", "#", ".bak", ".old", ".orig", ".save", ".swp", ".tmp", ".disabled", ".sample", ".example", ".rpmnew", ".rpmsave", ".rpmorig"}
	switch {
	case strings.HasPrefix(name, "."):
		return true
	case strings.HasSuffix(name, ".yaml"):
		return false
	}
	return strings.HasPrefix(lower, "readme") || strings.Contains(lower, ".dpkg-") || strings.Contains(lower, ".ucf-") ||
		slices.ContainsFunc(endings, func(ending string) bool { return strings.HasSuffix(lower, ending) })
}

// isLink reports whether path is a link. Callers use it to tell a dangling link from a missing file.
func isLink(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}

// readBounded reads a regular file of at most limit bytes.
func readBounded(path string, limit int64) ([]byte, error) {
	b, _, err := fetch.File(path, limit+1)
	if err == nil && int64(len(b)) > limit {
		err = fmt.Errorf("%s has more than %d bytes", path, limit)
	}
	return b, err
}

func readableByOthers(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o004 != 0
}

// ReadID returns the machine's id: the setting, or the content of the file.
func (m *Machine) ReadID() (string, error) {
	if m.ID != "" {
		return m.ID, nil
	}
	b, err := readBounded(m.IDFile, setting.MaxTextBytes+1)
	if err != nil {
		return "", fmt.Errorf("config: read this machine's id: %w", err)
	}
	id, err := setting.Clean(string(b))
	if id == "uninitialized" {
		return "", fmt.Errorf("config: read this machine's id: %s is not initialized yet", m.IDFile) // man machine-id
	}
	if err := cmp.Or(err, setting.Name(id)); err != nil {
		return "", fmt.Errorf("config: read this machine's id: %s: %w", m.IDFile, err)
	}
	return id, nil
}
