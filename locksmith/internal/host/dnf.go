package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/line"
)

// dnf is the memory of the trigger dnf.
type dnf struct {
	last  Request   // the last answer
	since time.Time // when that answer was requested
}

// corePackages are the packages for which dnf wants a reboot by default.
var corePackages = []string{"kernel", "kernel-core", "kernel-rt", "glibc", "linux-firmware", "systemd", "dbus", "dbus-broker", "dbus-daemon"}

// askDNF returns what dnf and rpm reported, at most a minute ago.
//
// dnf alone would miss updates. Its older versions take the time of the boot from the directory /proc/1, which in the
// sandbox is as young as the agent. So the times of the core packages are compared with the real boot, too.
func (h *Host) askDNF(ctx context.Context) (Request, error) {
	if time.Since(h.dnf.since) < cacheTTL {
		return h.dnf.last, nil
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
		if uptime, err = h.Uptime(ctx); err != nil {
			return Request{}, err
		}
	}
	h.dnf = dnf{requestFor(names, installed, time.Now().Add(-uptime), runningKernel()), asked}
	return h.dnf.last, nil
}

// requestFor returns the request for the packages that dnf names, and for those that were installed after the boot.
func requestFor(names []string, installed []rpmPackage, booted time.Time, running string) (r Request) {
	for _, p := range installed {
		if !p.installed.After(booted) {
			continue
		}
		names, r.Made = append(names, p.name), p.installed
		// The machine boots a new kernel only if it runs one of the same package now.
		isRunning := func(other rpmPackage) bool { return other.name == p.name && other.release == running }
		if p.release != running && slices.ContainsFunc(installed, isRunning) {
			r.For.Kernel = line.Of(p.release, maxRelease)
		}
	}
	slices.Sort(names)
	r.Why = line.Of(strings.Join(slices.Compact(names), ", "), maxWhy)
	return r
}

// needsRestarting returns the packages for which dnf wants a reboot.
func needsRestarting(ctx context.Context) ([]string, error) {
	dir, err := os.MkdirTemp("", "locksmithd-dnf-") // dnf does not start unless it can write its log and its cache
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	r, err := run(ctx, []string{
		"env", "LC_ALL=C", "dnf", "--disablerepo=*", "--setopt=logdir=" + dir, "--setopt=cachedir=" + dir, "--setopt=persistdir=" + dir,
		"needs-restarting", "-r",
	})
	if err != nil || r.ExitCode == 0 {
		return nil, err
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
	release   string // for a kernel, as in uname -r
	installed time.Time
}

// installedCore returns the core packages, in the order of their installation.
func installedCore(ctx context.Context) ([]rpmPackage, error) {
	const format = `--queryformat=%{NAME} %{VERSION}-%{RELEASE}.%{ARCH} %{INSTALLTIME}\n`
	r, err := run(ctx, append([]string{"rpm", "--query", "--all", "--nodigest", "--nosignature", format}, corePackages...))
	if err == nil {
		err = r.ExitError()
	}
	if err != nil {
		return nil, fmt.Errorf("rpm: %w", err)
	}
	return parsePackages(r.Stdout)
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
