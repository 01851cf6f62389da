package host

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/config"
)

// fakePrograms replaces programs with scripts. e2e/machines runs the real dnf and kubectl.
func fakePrograms(t *testing.T, scripts map[string]string) {
	t.Helper()
	dir := t.TempDir()
	for name, script := range scripts {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

func TestDNF(t *testing.T) {
	const wanted = `printf 'Updated since boot-up:\n  * kernel\n  * glibc\n\nReboot is required to fully utilize these updates.\n';`
	t.Setenv("LC_ALL", "de_DE.UTF-8")
	for name, c := range map[string]struct{ dnf, rpm, why, fails string }{
		"wanted":                 {`[ $LC_ALL = C ] || exit 9;` + wanted + "exit 1", "", "dnf: glibc, kernel", ""},
		"not wanted":             {"echo Reboot should not be necessary.", "", "", ""},
		"no plugin":              {"echo No such command >&2; exit 1", "", "", "exit code 1: No such command"},
		"an error with a list":   {"echo ' * broken'; exit 1", "", "", "exit code 1"},
		"another exit code":      {wanted + "exit 200", "", "", "exit code 200"},
		"rpm fails":              {"", "echo no database >&2; exit 1", "", "rpm: exit code 1: no database"},
		"rpm prints other lines": {"", "echo kernel 1-1.x86_64 soon", "", "rpm: unexpected output"},
	} {
		t.Run(name, func(t *testing.T) {
			fakePrograms(t, map[string]string{"dnf": c.dnf, "rpm": c.rpm})
			requests, err := (&Host{Settings: &config.Config{Triggers: config.Triggers{DNF: true}}}).Wanted(t.Context())
			why := strings.Join(reasonsOf(requests), "")
			if why != c.why || (err == nil) != (c.fails == "") || err != nil && !strings.Contains(err.Error(), c.fails) {
				t.Errorf("Wanted returned %q, %v; want %q, %q", why, err, c.why, c.fails)
			}
		})
	}
}

func TestRequestForPackages(t *testing.T) {
	booted := time.Unix(100, 0)
	before, after := booted.Add(-time.Hour), booted.Add(time.Hour)
	running := rpmPackage{"kernel", "1-1.x86_64", before}
	for name, c := range map[string]struct {
		installed   []rpmPackage
		why, kernel string
	}{
		"nothing new":          {[]rpmPackage{running, {"kernel", "2-1.x86_64", before}}, "", ""},
		"a library":            {[]rpmPackage{running, {"glibc", "2-1.x86_64", after}}, "glibc", ""},
		"a kernel":             {[]rpmPackage{running, {"kernel", "2-1.x86_64", after}}, "kernel", "2-1.x86_64"},
		"the same kernel":      {[]rpmPackage{{"kernel", "1-1.x86_64", after}}, "kernel", ""},
		"a kernel of a flavor": {[]rpmPackage{running, {"kernel-rt", "2-1.x86_64", after}}, "kernel-rt", ""},
	} {
		r := requestFor(nil, c.installed, booted, running.release)
		if r.Why != c.why || r.For.Kernel != c.kernel || r.Made.Equal(after) != (c.why != "") {
			t.Errorf("%s: the request is %+v, want %q for the kernel %q", name, r, c.why, c.kernel)
		}
	}
}

func FuzzParsePackages(f *testing.F) {
	f.Add("kernel 1-1.x86_64 100\nglibc 2-1.x86_64 50\n")
	f.Fuzz(func(t *testing.T, out string) {
		installed, _ := parsePackages(out)
		checkReason(t, requestFor(nil, installed, time.Time{}, "").Why)
	})
}
