package triggers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/host/filelock"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/line"
)

// dnf is the memory of the trigger dnf.
type dnf struct {
	last    Request   // the last answer
	since   time.Time // when that answer was requested
	rpmLock string    // the file that rpm locks for a transaction; "": not known yet
}

// corePackages are the packages for which dnf wants a reboot by default.
var corePackages = []string{
	"kernel", "kernel-core", "kernel-rt", "glibc", "linux-firmware", "microcode_ctl", "systemd", "dbus", "dbus-broker", "dbus-daemon",
}

// anyKernel selects the kernels of all variants, such as kernel-64k-core and kernel-uek-core.
const anyKernel = "providename=kernel-uname-r"

// askDNF returns what dnf and rpm reported, at most a minute ago. During a transaction there is no answer.
//
// dnf alone would miss updates. Its older versions take the time of the boot from the directory /proc/1, which in the
// sandbox is as young as the agent. So the times of the core packages are compared with the real boot, too.
func (t *Triggers) askDNF(ctx context.Context) (Request, error) {
	if err := t.dnf.checkIdle(ctx); err != nil {
		return Request{}, err
	}
	if time.Since(t.dnf.since) < cacheTTL {
		return t.dnf.last, nil
	}
	asked := time.Now()
	names, err := needsRestarting(ctx)
	if err != nil {
		return Request{}, err
	}
	installed, err := installedCore(ctx)
	if err != nil {
		return Request{}, err
	}
	var uptime time.Duration
	if len(installed) > 0 {
		if uptime, err = t.boots.Uptime(ctx); err != nil {
			return Request{}, err
		}
	}
	if err := t.dnf.checkIdle(ctx); err != nil { // a transaction may have begun meanwhile
		return Request{}, err
	}
	t.dnf.last, t.dnf.since = requestFor(names, installed, time.Now().Add(-uptime), runningKernel()), asked
	return t.dnf.last, nil
}

// requestFor returns the request for the packages that dnf names, and for those that were installed after the boot.
func requestFor(names []string, installed []rpmPackage, booted time.Time, running string) (r Request) {
	suffixes := runningPackages(installed, running)
	for _, p := range installed {
		if !p.installed.After(booted) {
			continue
		}
		names, r.Made = append(names, p.name), p.installed
		// The machine boots a new kernel only if it runs one of the same package now.
		if suffix, isRunning := suffixes[p.name]; isRunning && p.release+suffix != running {
			r.For.Kernel = line.Of(p.release+suffix, maxRelease)
		}
	}
	slices.Sort(names)
	r.Why = line.Of(strings.Join(slices.Compact(names), ", "), maxWhy)
	return r
}

// runningPackages returns the names of the running kernel's packages, each with what uname -r adds to its release: "+rt"
// for kernel-rt. Variants can have the same release. Then the suffix tells which one runs.
func runningPackages(installed []rpmPackage, running string) (suffixes map[string]string) {
	all, named := map[string]string{}, map[string]string{}
	for _, p := range installed {
		if !machine.RunsKernel(running, p.release) {
			continue
		}
		suffix := running[len(p.release):]
		all[p.name] = suffix
		if strings.TrimSuffix(p.name, "-core") == "kernel"+strings.NewReplacer("+", "-", "_", "-", ".", "-").Replace(suffix) {
			named[p.name] = suffix
		}
	}
	if len(named) > 0 {
		return named
	}
	return all
}

// placeholderRepository gives --disablerepo=* a match. Without one, dnf5 fails.
const placeholderRepository = "[placeholder]\nname=placeholder\nbaseurl=file:///\nenabled=0\n"

// needsRestarting returns the packages for which dnf wants a reboot. It does not use the network.
func needsRestarting(ctx context.Context) ([]string, error) {
	dir, err := os.MkdirTemp("", "locksmithd-dnf-") // dnf does not start unless it can write its log, its locks and its cache
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	options := []string{"--setopt=logdir=" + dir, "--setopt=persistdir=" + dir}
	if isDNF5() {
		options = append(options, "--setopt=system_state_dir="+dir) // 5.4.0 has its lock there
		// Only dnf5 knows the advisories that suggest a reboot. They are in the machine's cache, unless that was cleaned.
		if names, err := runNeedsRestarting(ctx, append(options, "--cacheonly")); err == nil {
			return names, nil
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "placeholder.repo"), []byte(placeholderRepository), 0o600); err != nil {
		return nil, err
	}
	return runNeedsRestarting(ctx, append(options, "--setopt=cachedir="+dir, "--setopt=reposdir="+dir, "--disablerepo=*"))
}

// isDNF5 reports whether dnf is a link to dnf5.
func isDNF5() bool {
	link, err := exec.LookPath("dnf")
	if err != nil {
		return false
	}
	program, err := filepath.EvalSymlinks(link)
	return err == nil && filepath.Base(program) == "dnf5"
}

// exitDNF5Usage is the exit code of dnf5 for a command that it does not know.
const exitDNF5Usage = 2

func runNeedsRestarting(ctx context.Context, options []string) ([]string, error) {
	r, err := run(ctx, slices.Concat([]string{"env"}, command.Untranslated(), []string{"dnf"}, options, []string{"needs-restarting", "-r"}))
	if err != nil || r.ExitCode == 0 {
		return nil, err
	}
	if r.ExitCode == exitDNF5Usage && isDNF5() {
		return nil, fmt.Errorf("needs-restarting, of the package dnf5-plugins: %w", r.ExitError())
	}
	// dnf exits with 1 both for "reboot" and for its errors.
	var names []string
	for text := range strings.Lines(r.Stdout) {
		if name, ok := strings.CutPrefix(strings.TrimSpace(text), "* "); ok {
			names = append(names, name)
		}
	}
	if r.ExitCode != 1 || len(names) == 0 || !strings.Contains(r.Stdout, "Reboot is required") {
		return nil, fmt.Errorf("needs-restarting: %w", r.ExitError())
	}
	return names, nil
}

// rpmPackage is one installed version of a package.
type rpmPackage struct {
	name      string
	release   string // for a kernel, the beginning of uname -r
	installed time.Time
}

// installedCore returns the core packages and the kernels, in the order of their installation. Some appear twice.
func installedCore(ctx context.Context) ([]rpmPackage, error) {
	const format = `--queryformat=%{NAME} %{VERSION}-%{RELEASE}.%{ARCH} %{INSTALLTIME}\n`
	query := []string{"--query", "--all", "--nodigest", "--nosignature", format}
	core, err := runRPM(ctx, append(query, corePackages...)...)
	if err != nil {
		return nil, err
	}
	kernels, err := runRPM(ctx, append(query, anyKernel)...)
	if err != nil {
		return nil, err
	}
	return parsePackages(core + kernels)
}

func runRPM(ctx context.Context, args ...string) (stdout string, err error) {
	r, err := run(ctx, append([]string{"rpm"}, args...))
	if err == nil {
		err = r.ExitError()
	}
	if err != nil {
		return "", fmt.Errorf("rpm: %w", err)
	}
	return r.Stdout, nil
}

func parsePackages(out string) ([]rpmPackage, error) {
	var all []rpmPackage
	for text := range strings.Lines(out) {
		var p rpmPackage
		var seconds int64
		if _, err := fmt.Sscan(text, &p.name, &p.release, &seconds); err != nil {
			return nil, errors.New("rpm: unexpected output: " + line.Of(text, maxWhy))
		}
		p.installed = time.Unix(seconds, 0)
		all = append(all, p)
	}
	slices.SortStableFunc(all, func(a, b rpmPackage) int { return a.installed.Compare(b.installed) })
	return all, nil
}

// checkIdle returns an error while packages are being changed, and then forgets the last answer. needs-restarting does not
// wait for a transaction: in the sandbox it cannot take the machine's locks, and most versions do not try.
func (d *dnf) checkIdle(ctx context.Context) error {
	if d.rpmLock == "" {
		out, err := runRPM(ctx, "--eval", "%{_rpmlock_path}")
		if err != nil {
			return err
		}
		if !filepath.IsAbs(out) {
			return errors.New("rpm: unexpected path of its lock: " + line.Of(out, maxWhy))
		}
		d.rpmLock = strings.TrimSpace(out)
	}
	err := filelock.CheckTransaction(d.rpmLock, "/")
	if err != nil {
		d.since = time.Time{}
	}
	return err
}
