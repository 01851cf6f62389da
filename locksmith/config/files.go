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

	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/input"
)

const (
	maxDropIns = 256
	mainFile   = "locksmithd.yaml"
	dropIns    = mainFile + ".d/"
)

// configDirs are the configuration directories, the one with the highest priority first (man systemd.unit has the same
// order).
var configDirs = []string{"/etc/locksmith", "/run/locksmith", "/usr/lib/locksmith"}

// files returns the file and the drop-ins to read, in order. It reports those that cannot be used.
func (d *decoder) files(root string) (found []string) {
	first := map[string]string{} // path by name, in the directory with the highest priority
	for _, dir := range configDirs {
		for _, below := range []string{"", dropIns} {
			path := filepath.Join(root, dir, below)
			entries, err := os.ReadDir(path)
			if err != nil && !isMissing(path) {
				d.fail("config", "%w", err)
			}
			for _, e := range entries {
				switch name := below + e.Name(); {
				case isLeftover(e.Name()):
				case name == mainFile, below == dropIns && strings.HasSuffix(name, ".yaml"):
					first[name] = cmp.Or(first[name], filepath.Join(path, e.Name()))
				default:
					d.checkUnread(root, dir, name, e)
				}
			}
		}
	}
	if len(first) > maxDropIns {
		d.fail("config", "%d drop-ins are too many, %d are allowed", len(first), maxDropIns)
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(first)) { // begins with the file
		// A link to /dev/null hides; as in systemd, every device counts. Load reports what cannot be read.
		if info, err := os.Stat(first[name]); err != nil || info.Mode()&fs.ModeDevice == 0 {
			found = append(found, first[name])
		}
	}
	return found
}

// checkUnread reports a file or directory that is not read, but looks like settings. That is an error among the
// drop-ins, and if the name is almost right. Other YAML files in /etc/locksmith get a warning.
func (d *decoder) checkUnread(root, dir, name string, e fs.DirEntry) {
	path, wrong := filepath.Join(root, dir, name), setting.WrongName(e.Name(), mainFile+" or "+dropIns+"*.yaml")
	switch {
	case e.IsDir() && !strings.HasSuffix(name, ".d"):
	case strings.HasPrefix(name, dropIns), isMisnamed(name):
		if info, err := os.Stat(path); err == nil && info.Size() > 0 {
			d.fail(path, "%s", wrong)
		}
	case dir == configDirs[0] && (strings.HasSuffix(name, ".yaml") || strings.HasSuffix(name, ".yml")):
		d.Warnings = append(d.Warnings, path+" is not read: "+wrong)
	}
}

// unreadVariables warns of files of variables in /etc/locksmith that neither the agent nor a unit reads.
func unreadVariables(in *Input) []string {
	return setting.Unread(filepath.Join(in.Root, configDirs[0]), envFiles, isEnvFile, in.Environ)
}

const envFiles = "locksmith.env, or restart.env and restart-UNIT.env"

// isEnvFile reports whether a name is one of envFiles.
func isEnvFile(name string) bool {
	return name == filepath.Base(unitVariables) || name == "restart.env" || strings.HasPrefix(name, "restart-") && strings.HasSuffix(name, ".env")
}

// isMisnamed reports whether a name in /etc/locksmith is almost that of the file or of the directory of drop-ins.
func isMisnamed(name string) bool {
	stem, ending, _ := strings.Cut(strings.ToLower(name), ".")
	if stem != "locksmith" && stem != "locksmithd" || name+"/" == dropIns {
		return false
	}
	isKind := func(kind string) bool { return strings.HasPrefix(ending, kind) }
	return ending == "d" || slices.ContainsFunc([]string{"yaml", "yml", "conf", "json", "toml"}, isKind)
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

// isMissing reports whether there is nothing at path, not even a dangling link.
func isMissing(path string) bool {
	_, err := os.Lstat(path)
	return errors.Is(err, fs.ErrNotExist)
}

func readableByOthers(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o004 != 0
}

// ReadID returns the id of a machine or of a boot from its file.
func ReadID(file string) (string, error) {
	id, err := readID(file)
	if err != nil {
		return "", fmt.Errorf("config: read the id in %s: %w", file, err)
	}
	return id, nil
}

func readID(file string) (string, error) {
	b, err := input.ReadRegularFile(file, setting.MaxTextBytes+1)
	if err != nil {
		return "", err
	}
	id, err := input.Clean(string(b))
	if err != nil {
		return "", err
	}
	if id == "uninitialized" { // man machine-id
		return "", errors.New("it is not initialized yet")
	}
	return id, setting.Name(id)
}

// ReadID returns the machine's id: the setting, or the content of the file.
func (m *Machine) ReadID() (string, error) {
	if m.ID != "" {
		return m.ID, nil
	}
	return ReadID(m.IDFile)
}
