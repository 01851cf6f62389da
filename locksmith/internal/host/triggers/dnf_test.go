package triggers

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
)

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
			hosttest.FakePrograms(t, map[string]string{"dnf": c.dnf, "rpm": `[ $1 != --eval ] || exec echo /missing/.rpm.lock;` + c.rpm})
			requests, err := (&Triggers{settings: &config.Config{Triggers: config.Triggers{DNF: true}}}).Wanted(t.Context())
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

// TestDNF5 uses a script that fails where dnf5 does: in the sandbox, without a cache, and without repositories.
func TestDNF5(t *testing.T) {
	const dnf5 = `for option; do case $option in
		--setopt=system_state_dir=*) state=writable ;;
		--setopt=reposdir=*) repos=$(cat "${option##*=}"/*.repo) ;;
		--setopt=cachedir=*) CACHE= ;;
		--cacheonly) mode=cache ;;
		--disablerepo=*) mode=disabled ;;
		esac; done
		[ "$PLUGINS" ] || { echo Unknown argument >&2; exit 2; }
		[ "$state" ] || { echo Read-only file system >&2; exit 1; }
		case $mode in
		cache) [ "$CACHE" ] || { echo no cache >&2; exit 1; }; echo '  * advised' ;;
		disabled) [ "$repos" ] || { echo no match >&2; exit 2; } ;;
		*) echo '  * downloaded' ;;
		esac
		printf '  * glibc\nReboot is required\n'; exit 1`
	hosttest.FakePrograms(t, map[string]string{"dnf5": dnf5})
	program, err := exec.LookPath("dnf5")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("dnf5", strings.TrimSuffix(program, "5")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ plugins, cache, want string }{
		{"yes", "yes", "[advised glibc] <nil>"},
		{"yes", "", "[glibc] <nil>"},
		{"", "yes", "[] needs-restarting, of the package dnf5-plugins: exit code 2: Unknown argument"},
	} {
		t.Setenv("PLUGINS", c.plugins)
		t.Setenv("CACHE", c.cache)
		if got := fmt.Sprint(needsRestarting(t.Context())); got != c.want {
			t.Errorf("plugins %q, cache %q: needsRestarting returned %s, want %s", c.plugins, c.cache, got, c.want)
		}
	}
}

func TestRequestForKernelVariants(t *testing.T) {
	booted := time.Unix(100, 0)
	for _, c := range []struct{ suffix, old, updated, want string }{
		{"+rt", "kernel-rt", "kernel-rt", "2-1.x86_64+rt"},
		{"+rt", "kernel-core kernel-rt-core", "kernel-rt-core kernel-core", "2-1.x86_64+rt"},
		{"+rt", "kernel-core kernel-rt-core", "kernel-core", ""},
		{"", "kernel-core kernel-rt-core", "kernel-rt-core", ""},
		{"+64k_debug", "kernel-64k-core kernel-64k-debug-core", "kernel-64k-debug-core", "2-1.x86_64+64k_debug"},
		{"+64k_debug", "kernel-64k-core kernel-64k-debug-core", "kernel-64k-core", ""},
		{"", "kernel-uek-core", "kernel-uek-core", "2-1.x86_64"},
	} {
		var installed []rpmPackage
		for name := range strings.FieldsSeq(c.old) {
			installed = append(installed, rpmPackage{name, "1-1.x86_64", booted.Add(-time.Hour)})
		}
		for name := range strings.FieldsSeq(c.updated) {
			installed = append(installed, rpmPackage{name, "2-1.x86_64", booted.Add(time.Hour)})
		}
		if got := requestFor(nil, installed, booted, "1-1.x86_64"+c.suffix).For.Kernel; got != c.want {
			t.Errorf("%+v: the request is for the kernel %q", c, got)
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
