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

	rpmversion "github.com/knqyf263/go-rpm-version"

	"github.com/coordd/coordd/locksmith/internal/host/statedir"
)

// RPM does not remember an interrupted transaction. The file beforeFile does, with the packages from before it.
const (
	dnfState   statedir.Dir = "/var/lib/locksmith-dnf-upgrade"
	beforeFile string       = "before"
)

// dnf is the manager of Fedora and its derivatives.
type dnf struct {
	*runner
	options options
}

// command returns a command line of dnf. The operator's options override the defaults, but not args.
func (d *dnf) command(verb string, in index, operators []string, args ...string) []string {
	argv := append([]string{"dnf", verb, "--setopt=best=1", "--setopt=*.skip_if_unavailable=0"}, operators...)
	if in != systemIndex {
		argv = append(argv, "--setopt=cachedir="+string(in), "--setopt=system_cachedir="+string(in), "--setopt=keepcache=1",
			"--setopt=metadata_expire=-1", "--setopt=*.metadata_expire=-1", "--setopt=check_config_file_age=0")
	}
	return append(argv, args...)
}

// unrestricted adds the options that lift excludes and version locks. dnf4 calls all repositories "all", and dnf5 "*".
func unrestricted(args ...string) []string {
	return append([]string{"--setopt=disable_excludes=all,*", "--disableplugin=versionlock"}, args...)
}

// configure does nothing: dnf knows all its options, also --security.
func (*dnf) configure(context.Context) error { return nil }

var errNoAdvisories = errors.New("--security would never install anything: no repository publishes security advisories. " +
	"Leave the option out, or use repositories that have them")

// refresh never warns: only a repository that answers tells whether it has security updates.
func (d *dnf) refresh(ctx context.Context, in index) (warning string, err error) {
	if err := d.fetch(ctx, d.command("makecache", in, d.options.refresh, "--assumeyes", "--refresh")...); err != nil {
		return "", err
	}
	if !d.options.security {
		return "", nil
	}

	out, err := d.query(ctx, d.command("repoquery", in, d.options.general, unrestricted("--security", dnfAvailableFormat)...)...)
	if err != nil {
		return "", err
	}
	if !dnfAvailable.MatchString(out) {
		return "", errNoAdvisories
	}
	return "", nil
}

func (d *dnf) resolve(ctx context.Context, in index) (plan, error) {
	if in != systemIndex {
		// After a failed download, dnf4 lists the repository in this file, and would then replace the recorded index.
		if err := os.WriteFile(filepath.Join(string(in), "expired_repos.json"), []byte("[]"), 0o644); err != nil {
			return plan{}, err
		}
	}

	p, err := d.simulate(ctx, in)
	if err != nil {
		return plan{}, err
	}

	updates, err := d.updates(ctx, in)
	if err != nil {
		return plan{}, err
	}
	p.uninstallable = slices.DeleteFunc(updates, func(u pkg) bool { return slices.Contains(names(p.install), u.Name) })

	// An update is kept back on purpose if dnf would install it without excludes and version locks.
	all, _ := d.simulate(ctx, in, unrestricted()...) // a failure excuses no update
	p.keptBack = without(all.install, p.install)
	p.uninstallable = without(p.uninstallable, p.keptBack)
	return p, nil
}

// dnfUpdatesExitCode is how check-update says that there are updates.
const dnfUpdatesExitCode = 100

// updates returns the updates that the repositories offer, whether they can be installed or not. The exit code says whether there
// are any, and the text only names them.
func (d *dnf) updates(ctx context.Context, in index) ([]pkg, error) {
	out, err := d.query(ctx, d.command("check-update", in, slices.Concat(d.options.general, d.options.filter), "--setopt=color=never")...)
	if exitCode(err) != dnfUpdatesExitCode {
		return nil, err
	}

	if updates := findPackages(dnfUpdate, out); len(updates) > 0 {
		return updates, nil
	}
	return []pkg{{Name: "updates", Version: "(see dnf check-update)"}}, nil
}

// simulate returns what an upgrade would do. dnf has no dry run: it prints its transaction, and fails on the answer no.
func (d *dnf) simulate(ctx context.Context, in index, args ...string) (plan, error) {
	argv := d.upgradeCommand(in, "--assumeno", "--setopt=debuglevel=2", "--setopt=color=never")
	out, err := d.query(ctx, append(argv, args...)...)
	if downgrades := parseTransaction(out, "Downgrading"); len(downgrades) > 0 {
		return plan{}, fmt.Errorf("dnf would downgrade to %s", summary(downgrades))
	}

	p := plan{install: parseTransaction(out, "Installing", "Upgrading")}
	hasAsked := len(p.install) > 0 && exitCode(err) == 1
	if err != nil && !hasAsked {
		return plan{}, err
	}

	return p, nil
}

const dnfAvailableFormat = "--queryformat=available %{name} %{evr}\n"

var (
	dnfSection = regexp.MustCompile(`(?m)^\S.*:\n(?: .*\n)+`)
	// A row has a name, an architecture and a version. dnf4 breaks it after a long field, and dnf5 prints an epoch of 0.
	dnfRow          = regexp.MustCompile(`(?m)^ (\S+)\s+\S+\s+(?:0:)?(\S+)`)
	dnfAvailable    = regexp.MustCompile(`(?m)^available (\S+) (?:0:)?(\S+)$`)
	dnfFailedScript = regexp.MustCompile(`(?i)error in .*scriptlet|scriptlet failed`)
	// A row of check-update has a name with its architecture, a version and a repository. It may be broken in the same way.
	dnfUpdate = regexp.MustCompile(`(?m)^(\S+)\.\w+\s+(?:0:)?(\S+-\S+)\s+\S+ *$`)
)

// parseTransaction returns the packages in those sections of dnf's table whose titles begin with one of the verbs.
func parseTransaction(table string, verbs ...string) []pkg {
	var found []pkg
	for _, section := range dnfSection.FindAllString(table, -1) {
		if hasAnyPrefix(section, verbs...) {
			found = append(found, findPackages(dnfRow, section)...)
		}
	}
	return found
}

// upgradeCommand leaves out what cannot be installed.
func (d *dnf) upgradeCommand(in index, args ...string) []string {
	return append(d.command("upgrade", in, d.options.upgrade, "--setopt=best=0"), args...)
}

func (d *dnf) download(ctx context.Context, in index) error {
	return d.fetch(ctx, d.upgradeCommand(in, "--assumeyes", "--downloadonly")...)
}

func (d *dnf) available(ctx context.Context, in index, names []string) ([]pkg, error) {
	argv := d.command("repoquery", in, d.options.general, unrestricted(dnfAvailableFormat)...)
	out, err := d.query(ctx, append(argv, names...)...)
	return findPackages(dnfAvailable, out), err
}

func (*dnf) compareVersions(a, b string) int { return compareRPM(a, b) }

func compareRPM(a, b string) int { return rpmversion.NewVersion(a).Compare(rpmversion.NewVersion(b)) }

func (*dnf) isInterrupted(context.Context) (bool, error) {
	_, err := os.Stat(dnfState.Path(beforeFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// repair does nothing: the old versions can be erased only when the upgrade has replaced all that depend on them.
func (*dnf) repair(context.Context) error { return nil }

func (d *dnf) upgrade(ctx context.Context, in index) error {
	installed, err := d.installed(ctx)
	if err != nil {
		return err
	}
	before, _, err := dnfState.Read(beforeFile)
	if err == nil {
		return d.finish(ctx, in, without(installed, strings.Fields(string(before))))
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(string(dnfState), 0o755); err != nil {
		return err
	}
	if err := dnfState.Write(beforeFile, strings.Join(installed, "\n")+"\n"); err != nil {
		return err
	}
	err = d.transact(ctx, d.upgradeCommand(in, "--assumeyes"))
	if exitCode(err) < 0 && !errors.Is(err, errScriptFailed) { // a signal may have ended dnf halfway
		return err
	}
	return errors.Join(err, os.Remove(dnfState.Path(beforeFile)))
}

// autoremove does nothing: dnf has no such option for an upgrade.
func (*dnf) autoremove(context.Context) error { return nil }

func (d *dnf) installed(ctx context.Context) ([]string, error) {
	out, err := d.query(ctx, "rpm", "--query", "--all", `--queryformat=%{NAME}-%{VERSION}-%{RELEASE}.%{ARCH}\n`)
	return slices.DeleteFunc(strings.Fields(out), func(name string) bool { return strings.HasPrefix(name, "gpg-pubkey-") }), err
}

var errScriptFailed = errors.New("the script of a package has failed; the package is installed, so a retry does not run the script again")

// transact runs dnf, and also fails if the script of a package does, as apt-get would.
func (d *dnf) transact(ctx context.Context, argv []string) error {
	var stdout, stderr string
	err := d.whenUnlocked(ctx, func() (err error) {
		stdout, stderr, err = capture(ctx, d.log, argv)
		return err
	})
	if err == nil && dnfFailedScript.MatchString(stdout+stderr) {
		err = errScriptFailed
	}
	_, syncErr := d.query(ctx, "sync", "--file-system", "/usr", "/etc") // unlike dpkg, RPM leaves its files in memory
	return errors.Join(err, syncErr)
}

// finish upgrades after an interrupted transaction, and erases the old versions which that has left. Then it installs
// the unfinished packages again, because their last scripts have not run: those of a kernel make it bootable.
func (d *dnf) finish(ctx context.Context, in index, unfinished []string) error {
	fmt.Fprintln(d.log, "Finishing an interrupted update.")
	if err := d.transact(ctx, d.upgradeCommand(in, "--assumeyes")); err != nil {
		return err
	}
	out, err := d.query(ctx, d.command("repoquery", in, d.options.general, "--quiet", "--duplicates", "--latest-limit=-1")...)
	if err != nil {
		return err
	}
	if old := strings.Fields(out); len(old) > 0 {
		if err := d.change(ctx, append([]string{"rpm", "--erase"}, old...)...); err != nil {
			return err
		}
	}
	installed, err := d.installed(ctx)
	if err != nil {
		return err
	}
	replaced := without(unfinished, installed)
	if again := without(unfinished, replaced); len(again) > 0 {
		if err := d.transact(ctx, append(d.command("reinstall", in, d.options.general, "--assumeyes"), again...)); err != nil {
			return fmt.Errorf("the interrupted update is not finished; to continue anyway, remove %s: %w", dnfState.Path(beforeFile), err)
		}
	}
	return os.Remove(dnfState.Path(beforeFile))
}
