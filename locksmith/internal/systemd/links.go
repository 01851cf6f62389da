package systemd

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"

	sdunit "github.com/coreos/go-systemd/v22/unit"
)

// runtimeDir has the links that systemctl makes with --runtime. Generators write to other directories, and do so at each boot.
const runtimeDir = "/run/systemd/system"

// RuntimeStarters returns the units that pull a unit in only through a link that the next boot will not have, such as one from
// systemctl add-wants --runtime. systemd does not report where a dependency comes from, so this reads the files.
func (m Manager) RuntimeStarters(ctx context.Context, u *Unit) (starters []string, _ error) {
	for _, name := range linkingUnits(runtimeDir, u) {
		starter, err := m.Unit(ctx, name)
		if err != nil {
			return nil, err
		}

		var unitPath []string
		if err := property(ctx, manager, "UnitPath", &unitPath); err != nil {
			return nil, err
		}

		otherDirs := slices.DeleteFunc(unitPath, func(dir string) bool { return dir == runtimeDir })
		if !starter.pullsIn(u, otherDirs) {
			starters = append(starters, starter.ID)
		}
	}
	return starters, nil
}

// linkingUnits returns the names of the units that have a link to a unit in a directory of unit files.
func linkingUnits(dir string, u *Unit) (names []string) {
	entries, _ := os.ReadDir(dir) // most directories of the search path do not exist
	for _, entry := range entries {
		suffix := filepath.Ext(entry.Name())
		if !slices.Contains([]string{".wants", ".requires", ".upholds"}, suffix) {
			continue
		}

		hasLink := func(name string) bool {
			_, err := os.Lstat(filepath.Join(dir, entry.Name(), name))
			return err == nil
		}
		if slices.ContainsFunc(u.Names, hasLink) {
			names = append(names, strings.TrimSuffix(entry.Name(), suffix))
		}
	}
	return names
}

// pullsIn reports whether the unit starts another one through its own settings, or through a link in one of the directories.
func (u *Unit) pullsIn(other *Unit, dirs []string) bool {
	for _, dir := range dirs {
		if slices.ContainsFunc(linkingUnits(dir, other), u.hasName) {
			return true
		}
	}

	for _, file := range append([]string{u.File}, u.DropIns...) {
		if slices.ContainsFunc(dependenciesIn(file), other.hasName) {
			return true
		}
	}
	return false
}

func (u *Unit) hasName(name string) bool { return slices.Contains(u.Names, name) }

// dependenciesIn returns the units that a unit file or a drop-in pulls in. A file that cannot be read has none.
func dependenciesIn(path string) (names []string) {
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer file.Close()

	options, _ := sdunit.DeserializeOptions(file) // it also returns those before an error
	for _, o := range options {
		if o.Section == "Unit" && slices.Contains([]string{"Wants", "Requires", "Upholds"}, o.Name) {
			names = append(names, strings.Fields(o.Value)...)
		}
	}
	return names
}
