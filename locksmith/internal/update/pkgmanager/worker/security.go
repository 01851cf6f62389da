package worker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/update/pkgmanager"
)

// With --security, apt gets preferences that put all other repositories below the installed versions. It then upgrades a package
// only to a version of a security repository, and still installs a new dependency from any repository.
//
// apt obeys the first pin that matches, and reads its directory of preferences after its file. So one file replaces both:
// it has all pins of the operator, and then securityPins. It follows that:
//
//   - A package with only an ordinary update stays, and is not listed as kept back.
//   - A package with a security update and a newer ordinary one gets the security update.
//   - A security update that needs an ordinary update is left out with a warning, and the machine is not up to date. The same
//     holds if the default release, or a pin for all packages, outranks the security repository.
//   - If the operator's pins choose another version than the latest security update, it is installed with a warning.
//
// The machine waits for a security repository that fails, and for any repository in the same stanza of a .sources file.
// For other repositories it continues with their last index.

const (
	allPinsFile      = pkgmanager.RunDir + "/preferences"
	securityPinsFile = pkgmanager.RunDir + "/preferences-security" // without those of the operator
	generalPinsFile  = pkgmanager.RunDir + "/preferences-general"  // without those that name packages
)

// securityRelease matches the Release file of a security repository, as the first three of securityPins do.
var securityRelease = regexp.MustCompile(`(?mi)^(?:(?:Suite|Codename): *\S*-security|Label: *Debian-Security)\s*$`)

// securityPins keeps the installed versions ("now") at their usual priority. Backports and the like stay below the main
// repository, or a new dependency would come from them.
func securityPins() string {
	var text strings.Builder
	for _, pin := range []struct {
		release  string
		priority int
	}{
		{"a=*-security", 500},
		{"n=*-security", 500},
		{"l=Debian-Security", 500},
		{"a=now", 100},
		{"a=*-backports*", 1},
		{"a=*proposed*", 1},
		{"a=experimental", 1},
		{"*", 50},
	} {
		fmt.Fprintf(&text, "Package: *\nPin: release %s\nPin-Priority: %d\n\n", pin.release, pin.priority)
	}

	return text.String()
}

var errNoSecurityRepository = errors.New("--security would never install anything: no repository has a suite or a codename " +
	"that ends with -security, or the label Debian-Security. Add the security repository to apt's sources")

// securityListPrefixes searches apt's directory of lists. For each security repository, it returns what the names of its lists
// begin with.
func securityListPrefixes(lists fs.FS) (prefixes []string) {
	releases, _ := fs.Glob(lists, "*Release") // the pattern is valid
	for _, name := range releases {
		if text, err := fs.ReadFile(lists, name); err == nil && securityRelease.Match(text) {
			prefixes = append(prefixes, strings.TrimSuffix(strings.TrimSuffix(name, "Release"), "In"))
		}
	}
	return prefixes
}

func (a *apt) configure(ctx context.Context) error {
	if !a.options.security {
		return nil
	}

	file, err := a.setting(ctx, "Dir::Etc::Preferences/f")
	if err != nil {
		return err
	}
	dir, err := a.setting(ctx, "Dir::Etc::PreferencesParts/d")
	if err != nil {
		return err
	}
	operators, err := readPins(file, dir)
	if err != nil {
		return fmt.Errorf("read apt's preferences: %w", err)
	}

	if err := os.MkdirAll(pkgmanager.RunDir, 0o755); err != nil {
		return err
	}

	for path, first := range map[string]string{allPinsFile: operators, generalPinsFile: generalPins(operators), securityPinsFile: ""} {
		if err := os.WriteFile(path, []byte(first+securityPins()), 0o644); err != nil {
			return err
		}
	}
	return nil
}

var (
	endOfPin     = regexp.MustCompile(`\n\r?\n`)
	everyPackage = regexp.MustCompile(`(?mi)^Package:[ \t]*\*\s*$`)
)

// generalPins returns the pins that apply to all packages of a repository.
func generalPins(pins string) string {
	var general strings.Builder
	for _, pin := range endOfPin.Split(pins, -1) {
		if everyPackage.MatchString(pin) {
			fmt.Fprintf(&general, "%s\n\n", pin)
		}
	}

	return general.String()
}

// pinsFileName matches the files that apt reads in preferences.d: see apt_preferences(5).
var pinsFileName = regexp.MustCompile(`^[\w:-]+$|^[\w:-][\w:.-]*\.pref$`)

// readPins joins the files of preferences in the order in which apt reads them.
func readPins(file, dir string) (string, error) {
	paths := []string{file}
	entries, _ := os.ReadDir(dir) // apt also goes on without the directory
	for _, entry := range entries {
		if pinsFileName.MatchString(entry.Name()) {
			paths = append(paths, filepath.Join(dir, entry.Name()))
		}
	}

	var all strings.Builder
	for _, path := range paths {
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&all, "%s\n\n", text)
	}

	return all.String(), nil
}

func onlyPinsOf(file string) []string {
	return []string{"-o", "Dir::Etc::Preferences=" + file, "-o", "Dir::Etc::PreferencesParts=/dev/null"}
}

// preferences returns the options of the commands that choose versions.
func (a *apt) preferences() []string {
	if !a.options.security {
		return nil
	}

	return onlyPinsOf(allPinsFile)
}

// withoutPins returns the options that lift the operator's pins. They do not lift --security, so the updates that it leaves
// out do not count as kept back.
func (a *apt) withoutPins() []string {
	if !a.options.security {
		return onlyPinsOf(os.DevNull)
	}

	return append(onlyPinsOf(securityPinsFile), "-o", "APT::Default-Release=")
}

// ordinaryNeeds asks for each uninstallable update of a plan what else apt would upgrade for it without --security.
func (a *apt) ordinaryNeeds(ctx context.Context, in index, p *plan) map[pkg][]pkg {
	needs := map[pkg][]pkg{}
	for _, fix := range p.uninstallable {
		out, err := a.query(ctx, a.command("apt-get", in, a.options.general, "--simulate", "install", fix.Name+"="+fix.Version)...)
		if err != nil {
			continue // it has another obstacle
		}

		securityUpdates := names(slices.Concat(p.uninstallable, p.install))
		for _, other := range findPackages(aptUpgrades, out) {
			if !slices.Contains(securityUpdates, other.Name) {
				needs[fix] = append(needs[fix], other)
			}
		}
	}

	return needs
}
