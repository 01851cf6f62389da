package operations

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// manPages guards bin/man, which make writes for an installation and for the packages.
var manPages sync.Mutex

// TestInstall runs make install in a new root. The units must start the installed programs, and changed settings must
// stay.
func TestInstall(t *testing.T) {
	t.Parallel()
	manPages.Lock()
	defer manPages.Unlock()
	harness.Program(t, harness.Coordd)
	root := t.TempDir()
	harness.Must(t, os.MkdirAll(filepath.Join(root, "etc/coordd"), 0o755))
	harness.WriteFile(t, filepath.Join(root, "etc/coordd/coordd.env"), []byte("COORDD_NAME=mine\n"))
	harness.RunInRoot(t, "make", "install", "DESTDIR="+root)
	for file, want := range map[string]string{
		"usr/local/lib/systemd/system/coordd.service":          "\nExecStart=/usr/local/bin/coordd\n",
		"usr/local/lib/systemd/system/coordd-backup.service":   "\nExecStart=/usr/local/bin/coordctl backup run ",
		"etc/coordd/backup.env":                                "COORDCTL_ENDPOINTS",
		"usr/local/lib/systemd/system/coordd.socket":           "ListenStream",
		"usr/local/lib/systemd/system/locksmithd.service":      "\nExecStart=/usr/local/bin/locksmithd\n",
		"usr/local/lib/systemd/system/lock-restart@.service":   "\nExecStart=/usr/local/bin/locksmithctl restart %i\n",
		"usr/local/lib/systemd/system-preset/90-coordd.preset": "disable coordd.service",
		"usr/local/lib/sysusers.d/locksmith.conf":              "u locksmith",
		"usr/local/lib/tmpfiles.d/coordd.conf":                 "/var/lib/coordd",
		"etc/polkit-1/rules.d/50-locksmith.rules":              "org.freedesktop.login1.reboot",
		"etc/coordd/coordd.env":                                "COORDD_NAME=mine\n",
		"etc/locksmith/locksmith.env":                          "LOCKSMITHD_",
		"usr/local/share/bash-completion/completions/coordctl": "coordctl",
		"usr/local/share/zsh/site-functions/_locksmithctl":     "#compdef locksmithctl",
		"usr/local/share/man/man1/coordctl.1":                  "\n.SS coordctl snapshot save\n",
		"usr/local/share/man/man1/coordd.1":                    "\n.TP\n\\fB\\-\\-data\\-dir string\\fR\n",
	} {
		if got := harness.ReadFile(t, filepath.Join(root, file)); !bytes.Contains(got, []byte(want)) {
			t.Errorf("%s does not contain %q:\n%.300s", file, want, got)
		}
	}
	version := func(path string) string { return harness.RunInRoot(t, path, "--version") }
	if got, want := version(filepath.Join(root, "usr/local/bin/locksmithctl")), version(harness.Locksmithctl); got != want {
		t.Errorf("the installed version is %q, want %q", got, want)
	}
}

// TestDebianPackages installs, upgrades and removes the packages in a new root with dpkg.
func TestDebianPackages(t *testing.T) {
	t.Parallel()
	manPages.Lock()
	defer manPages.Unlock()
	harness.Program(t, harness.Coordd)
	testenv.NeedProgram(t, "dpkg-deb")
	testenv.NeedRoot(t) // to create the system's users
	packages := buildPackages(t)
	root := newDebianRoot(t)
	dpkg := func(argv ...string) string {
		return harness.RunInRoot(t, append([]string{"dpkg", "--root=" + root, "--force-script-chrootless", "--force-depends", "--force-unsafe-io", "--log=/dev/null"}, argv...)...)
	}
	dpkg(append([]string{"--install"}, packages...)...)
	users := string(harness.ReadFile(t, filepath.Join(root, "etc/passwd")))
	if !regexp.MustCompile(`(?m)^coordd:.*\n(.*\n)*locksmith:.*:/var/lib/locksmith:`).MatchString(users) {
		t.Errorf("the packages did not create the users coordd and locksmith:\n%s", users)
	}
	if info, err := os.Stat(filepath.Join(root, "var/lib/coordd")); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("/var/lib/coordd is %v, %v; want mode 700", info, err)
	}
	if enabled, _ := filepath.Glob(filepath.Join(root, "etc/systemd/system/*.wants/*")); len(enabled) > 0 {
		t.Errorf("the installation enabled %q", enabled)
	}
	settings := filepath.Join(root, "etc/locksmith/locksmith.env")
	harness.WriteFile(t, settings, []byte("LOCKSMITHD_GROUP=mine\n"))
	harness.WriteFile(t, filepath.Join(root, "var/lib/coordd/data"), []byte("data"))
	harness.RunInRoot(t, "systemctl", "--root="+root, "enable", "locksmithd.service")
	dpkg(append([]string{"--force-confold", "--install"}, packages...)...)
	if got := harness.ReadFile(t, settings); string(got) != "LOCKSMITHD_GROUP=mine\n" {
		t.Errorf("the upgrade changed the settings to %q", got)
	}
	if enabled, _ := filepath.Glob(filepath.Join(root, "etc/systemd/system/*.wants/*")); len(enabled) != 1 {
		t.Errorf("after the upgrade, the enabled units are %q, want locksmithd.service", enabled)
	}
	dpkg("--remove", "coordd", "locksmith")
	if enabled, _ := filepath.Glob(filepath.Join(root, "etc/systemd/system/*.wants/*")); len(enabled) > 0 {
		t.Errorf("after the removal, the enabled units are %q, want none", enabled)
	}
	harness.ReadFile(t, settings)
	dpkg("--purge", "coordd", "locksmith")
	if _, err := os.Stat(settings); err == nil {
		t.Error("the settings still exist after the purge")
	}
	harness.ReadFile(t, filepath.Join(root, "var/lib/coordd/data")) // no package deletes data
}

// buildPackages builds the packages and checks their content. A second build must be identical.
func buildPackages(t *testing.T) []string {
	t.Helper()
	dirs := []string{t.TempDir(), t.TempDir()}
	for _, dir := range dirs {
		harness.RunInRoot(t, "deploy/debian/build.sh", dir)
	}
	packages, _ := filepath.Glob(filepath.Join(dirs[0], "*.deb"))
	if len(packages) != 2 {
		t.Fatalf("the build made the packages %q, want two", packages)
	}
	for _, file := range packages {
		if again := filepath.Join(dirs[1], filepath.Base(file)); !bytes.Equal(harness.ReadFile(t, file), harness.ReadFile(t, again)) {
			t.Errorf("a second build of %s has other content", filepath.Base(file))
		}
		if info := harness.RunInRoot(t, "dpkg-deb", "--info", file); !regexp.MustCompile(`(?s)Version: \d.*Architecture: [a-z0-9]+\n.*Installed-Size: [1-9]`).MatchString(info) {
			t.Errorf("the package's info lacks a field:\n%s", info)
		}
		contents := harness.RunInRoot(t, "dpkg-deb", "--contents", file)
		for _, want := range documentation(t, strings.Split(filepath.Base(file), "_")[0]) {
			if !strings.Contains(contents, " ./usr/share/"+want+"\n") {
				t.Errorf("%s lacks %s", filepath.Base(file), want)
			}
		}
		for line := range strings.Lines(contents) {
			if !strings.Contains(line, "root/root") || strings.Contains(line, "/usr/local") || strings.HasPrefix(line, "drwxrwx") {
				t.Errorf("%s contains a file with a wrong owner, path or mode: %s", filepath.Base(file), line)
			}
		}
	}
	return packages
}

// documentation returns the documentation, man pages and completions of a package, relative to /usr/share.
func documentation(t *testing.T, name string) (files []string) {
	t.Helper()
	pages, err := filepath.Glob("../../docs/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("docs has the pages %q, %v", pages, err)
	}
	for _, page := range append(pages, "../../README.md") {
		files = append(files, "doc/"+name+"/"+strings.TrimPrefix(page, "../../"))
	}
	for _, program := range map[string][]string{"coordd": {"coordd", "coordctl"}, "locksmith": {"locksmithd", "locksmithctl"}}[name] {
		files = append(files, "man/man1/"+program+".1.gz", "bash-completion/completions/"+program,
			"zsh/site-functions/_"+program, "fish/vendor_completions.d/"+program+".fish")
	}
	return files
}

// newDebianRoot returns an empty root directory for dpkg.
func newDebianRoot(t *testing.T) string {
	t.Helper()
	root := t.TempDir()
	harness.Must(t, os.Chmod(root, 0o755))
	for _, dir := range []string{"var/lib/dpkg/info", "var/lib/dpkg/updates", "etc", "run"} {
		harness.Must(t, os.MkdirAll(filepath.Join(root, dir), 0o755))
	}
	for _, file := range []string{"status", "available"} {
		harness.WriteFile(t, filepath.Join(root, "var/lib/dpkg", file), nil)
	}
	return root
}
