package worker

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	debversion "pault.ag/go/debian/version"
)

// apt is the manager of Debian and its derivatives.
type apt struct {
	*runner
	options options
}

// command returns a command line of apt-get or apt-cache. The operator's options override the defaults, but not args.
func (a *apt) command(program string, in index, operators []string, args ...string) []string {
	argv := []string{program, "--quiet"}
	for _, setting := range []string{
		"APT::Get::Assume-Yes=true",
		"APT::Get::Remove=false",
		"APT::Get::AutomaticRemove=false",
		"APT::Get::Never-Include-Phased-Updates=true", // phasing chooses by machine ID, and could pass over the canary
		"APT::Update::Error-Mode=any",
		"DPkg::Lock::Timeout=-1",
		"DPkg::Use-Pty=false",
		"DPkg::Options::=--force-confdef",
		"DPkg::Options::=--force-confold",
	} {
		argv = append(argv, "-o", setting)
	}
	argv = append(argv, operators...)
	if in != systemIndex {
		dir := string(in)
		argv = append(argv, "-o", "Dir::State::Lists="+dir+"/lists", "-o", "Dir::Cache="+dir, "-o", "Dir::Cache::Archives="+dir+"/archives")
	}
	return append(argv, args...)
}

// aptVerb is a way of apt-get to upgrade all packages.
type aptVerb []string

var (
	distUpgrade = aptVerb{"dist-upgrade"}
	// safeUpgrade leaves out the updates that need a removal, for which distUpgrade refuses the whole upgrade.
	// The names of packages may follow, which it then prefers.
	safeUpgrade = aptVerb{"--with-new-pkgs", "--only-upgrade", "upgrade"}
)

func (a *apt) upgradeCommand(verb aptVerb, in index, args ...string) []string {
	return slices.Concat(a.command("apt-get", in, a.options.upgrade, a.preferences()...), args, []string{"--fix-broken"}, verb)
}

// simulate returns the first verb with which apt finds a solution, and the output of its dry run.
func (a *apt) simulate(ctx context.Context, in index) (aptVerb, string, error) {
	out, err := a.query(ctx, a.upgradeCommand(distUpgrade, in, "--simulate")...)
	if err == nil {
		return distUpgrade, out, nil
	}

	safeOut, safeErr := a.query(ctx, a.upgradeCommand(safeUpgrade, in, "--simulate")...)
	if safeErr != nil {
		fmt.Fprint(a.log, out) // it names the packages
		return nil, "", err
	}

	return safeUpgrade, safeOut, nil
}

// setting returns a value of apt's configuration, or "". A key that ends with /d is a directory, and with /b a boolean.
func (a *apt) setting(ctx context.Context, key string) (string, error) {
	out, err := a.query(ctx, a.command("apt-config", systemIndex, a.options.general, "shell", "value", key)...)
	return strings.Trim(strings.TrimPrefix(out, "value="), "'\n"), err
}

// refresh always updates the system's index, from which apt needs only the differences.
func (a *apt) refresh(ctx context.Context, in index) (warning string, err error) {
	dir, err := a.setting(ctx, "Dir::State::Lists/d")
	if err != nil {
		return "", err
	}

	if failure := a.update(ctx); failure != nil {
		if !a.options.security {
			return "", failure
		}
		if err := a.updateSecurityLists(ctx, dir); err != nil {
			fmt.Fprintln(a.log, "Cannot continue with the security repositories alone:", err)
			return "", failure
		}
		warning = "a repository has failed, and the update continues because it is no security repository: " + failure.Error()
	}

	if a.options.security && len(securityListPrefixes(os.DirFS(dir))) == 0 {
		return "", errNoSecurityRepository
	}
	if in == systemIndex {
		return warning, nil
	}
	return warning, a.copyLists(ctx, dir, in)
}

func (a *apt) update(ctx context.Context, args ...string) error {
	return a.fetch(ctx, a.command("apt-get", systemIndex, a.options.refresh, append(args, "update")...)...)
}

// copyLists fills an index from the system's directory of lists.
func (a *apt) copyLists(ctx context.Context, dir string, in index) error {
	for _, dir := range []string{"lists/partial", "archives/partial"} {
		if err := os.MkdirAll(filepath.Join(string(in), dir), 0o755); err != nil {
			return err
		}
	}
	lists, err := filepath.Glob(filepath.Join(dir, "*_*")) // each is named after its URL, with underscores for slashes
	if err != nil {
		return err
	}
	lists = slices.DeleteFunc(lists, func(path string) bool { return !hasAnyPart(filepath.Base(path), "_Packages", "Release") })
	if len(lists) == 0 {
		return nil
	}
	// The lists of a local repository are symbolic links into it.
	return a.fetch(ctx, append([]string{"cp", "--dereference", "--target-directory", string(in) + "/lists"}, lists...)...)
}

func hasAnyPart(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

// Lines of apt's output. Each pattern captures a name and a version.
var (
	aptInstalls  = regexp.MustCompile(`(?m)^Inst (\S+) (?:\[\S+\] )?\((\S+) `)
	aptUpgrades  = regexp.MustCompile(`(?m)^Inst (\S+) \[\S+\] \((\S+) `)
	aptRemoves   = regexp.MustCompile(`(?m)^(?:Remv|Purg) (\S+) \[([^\s\]]+)\]`)
	aptAvailable = regexp.MustCompile(`(?m)^ *(\S+) \| +(\S+) \| .* Packages$`)
	aptInstalled = regexp.MustCompile(`(?m)^(\S+):\n  Installed: (\d\S*)$`)
	aptCandidate = regexp.MustCompile(`(?m)^(\S+):\n  Installed: \d\S*\n  Candidate: (\d\S*)$`)
)

func findPackages(pattern *regexp.Regexp, text string) []pkg {
	var found []pkg
	for _, match := range pattern.FindAllStringSubmatch(text, -1) {
		found = append(found, pkg{Name: match[1], Version: match[2]})
	}
	return found
}

func (a *apt) resolve(ctx context.Context, in index) (plan, error) {
	p, _, err := a.solve(ctx, in)
	if err == nil && a.options.security {
		p.needs = a.ordinaryNeeds(ctx, in, &p)
	}

	return p, err
}

// solve returns a plan that leaves out only what cannot be installed, and the verb that carries it out.
func (a *apt) solve(ctx context.Context, in index) (plan, aptVerb, error) {
	verb, out, err := a.simulate(ctx, in)
	if err != nil {
		return plan{}, nil, err
	}

	p, err := a.planOf(ctx, verb, in, out)
	if err != nil || slices.Equal(verb, distUpgrade) {
		return p, verb, err
	}

	// Of an update and an installed package that it conflicts with, apt leaves out both. The second may have a fix of its own.
	for _, left := range p.uninstallable {
		wider := slices.Concat(verb, aptVerb{left.Name})
		out, err := a.query(ctx, a.upgradeCommand(wider, in, "--simulate")...)
		if install := findPackages(aptInstalls, out); err == nil && len(without(p.install, install)) == 0 {
			verb = wider
			p.install = install
		}
	}

	p.uninstallable = without(p.uninstallable, p.install)
	return p, verb, nil
}

// planOf reads the output of a dry run, and finds out why that leaves out the other updates.
func (a *apt) planOf(ctx context.Context, verb aptVerb, in index, out string) (plan, error) {
	p := plan{install: findPackages(aptInstalls, out)}
	removed := findPackages(aptRemoves, out) // the operator's options can allow that

	// An update is kept back on purpose if apt would install it without holds, pins and phasing, but not with them.
	// The plan cannot stand in for the second dry run: another solver may have made it, and left out an update for another reason.
	unrestricted, err := a.unheldUpgrades(ctx, verb, in, a.withoutPins()) // a failure excuses no update
	if restricted, err := a.possibleUpgrades(ctx, verb, in); err == nil {
		p.keptBack = without(unrestricted, slices.Concat(restricted, p.install))
	}
	if err == nil && a.options.security {
		p.pinned = without(findPackages(aptUpgrades, out), unrestricted)

		// A preference for a whole repository is no decision against a fix.
		preferred, _ := a.unheldUpgrades(ctx, verb, in, onlyPinsOf(generalPinsFile))
		p.outranked = without(p.keptBack, preferred)
		p.keptBack = without(p.keptBack, p.outranked)
	}

	candidates, err := a.upgradable(ctx, in)
	if err != nil {
		return plan{}, err
	}
	held, err := a.query(ctx, "apt-mark", "showhold")
	if err != nil {
		return plan{}, err
	}
	explained := names(slices.Concat(p.install, p.keptBack, p.outranked, removed))
	for _, candidate := range candidates {
		switch {
		case slices.Contains(explained, candidate.Name):
		case slices.Contains(strings.Fields(held), candidate.Name):
			p.keptBack = append(p.keptBack, candidate)
		default:
			p.uninstallable = append(p.uninstallable, candidate)
		}
	}
	return p, nil
}

// unheldUpgrades returns what apt would upgrade without holds and phasing, and with other options for pins.
func (a *apt) unheldUpgrades(ctx context.Context, verb aptVerb, in index, pins []string) ([]pkg, error) {
	return a.possibleUpgrades(ctx, verb, in, append(pins, "--ignore-hold", "--allow-change-held-packages",
		"-o", "APT::Get::Always-Include-Phased-Updates=true", "-o", "APT::Get::Never-Include-Phased-Updates=false")...)
}

// possibleUpgrades returns what apt would upgrade if it could remove packages. It uses the old solver, which every apt calls
// internal, because the solver 3.0 disregards --ignore-hold.
func (a *apt) possibleUpgrades(ctx context.Context, verb aptVerb, in index, args ...string) ([]pkg, error) {
	args = append(args, "--simulate", "-o", "APT::Get::Remove=true", "-o", "APT::Solver=internal")
	out, err := a.query(ctx, a.upgradeCommand(verb, in, args...)...)
	return findPackages(aptUpgrades, out), err
}

// upgradable returns the candidates that differ from the installed versions. The list that apt-get prints as kept back
// is no substitute: apt 2.2 omits updates whose dependencies do not exist.
func (a *apt) upgradable(ctx context.Context, in index) ([]pkg, error) {
	installed, err := a.query(ctx, "dpkg-query", "--show", `--showformat=${binary:Package}\n`)
	if err != nil {
		return nil, err
	}
	policy := append(a.command("apt-cache", in, a.options.general, a.preferences()...), "policy")
	out, err := a.query(ctx, append(policy, strings.Fields(installed)...)...)
	return without(findPackages(aptCandidate, out), findPackages(aptInstalled, out)), err
}

// download takes no lock: it writes only to the record, and must not keep the operator from using apt.
func (a *apt) download(ctx context.Context, in index) error {
	_, verb, err := a.solve(ctx, in)
	if err != nil {
		return err
	}

	return a.fetch(ctx, a.upgradeCommand(verb, in, "--download-only", "-o", "Debug::NoLocking=true")...)
}

func (a *apt) available(ctx context.Context, in index, names []string) ([]pkg, error) {
	out, err := a.query(ctx, append(a.command("apt-cache", in, a.options.general, "madison"), names...)...)
	return findPackages(aptAvailable, out), err
}

func (*apt) compareVersions(a, b string) int {
	first, _ := debversion.Parse(a)  // dpkg installs no invalid version, so its order does not matter
	second, _ := debversion.Parse(b) // likewise
	return debversion.Compare(first, second)
}

func (a *apt) isInterrupted(ctx context.Context) (bool, error) {
	out, err := a.query(ctx, "dpkg-query", "--show", `--showformat=${db:Status-Status}\n`)
	unfinished := without(strings.Fields(out), []string{"installed", "config-files", "not-installed"})
	journal, _ := filepath.Glob("/var/lib/dpkg/updates/[0-9]*") // the pattern is valid
	return len(unfinished) > 0 || len(journal) > 0, err
}

func (a *apt) repair(ctx context.Context) error {
	return a.change(ctx, "dpkg", "--force-confdef", "--force-confold", "--configure", "--pending")
}

func (a *apt) upgrade(ctx context.Context, in index) error {
	_, verb, err := a.solve(ctx, in)
	if err != nil {
		verb = distUpgrade // the real run may get further with a half-installed package, or else says why not
	}

	return a.change(ctx, a.upgradeCommand(verb, in)...)
}

func (a *apt) autoremove(ctx context.Context) error {
	if !a.options.autoremove {
		return nil
	}
	return a.change(ctx, a.removal("autoremove")...)
}
