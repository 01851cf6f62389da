package triggers

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
	"github.com/coordd/coordd/locksmith/internal/machine"
)

func TestNewerKernel(t *testing.T) {
	const running = "6.1.0-18-amd64"
	for packages, want := range map[string]string{
		"libc6 dbus linux-base linux-image-amd64":                   "",
		"linux-image-6.1.0-18-amd64":                                "", // replaced in place
		"linux-image-6.1.0-18-rt-amd64":                             "",
		"linux-image-6.1.0-9-amd64":                                 "",
		"linux-image-6.1.0-21-amd64-dbg":                            "",
		"linux-image-6.1.0-18-amd64\nlinux-image-6.1.0-21-amd64\n":  "6.1.0-21-amd64",
		"linux-image-6.1.0-100-amd64\nlinux-image-6.1.0-21-amd64\n": "6.1.0-100-amd64",
		"linux-image-6.12.9+bpo-amd64-unsigned":                     "6.12.9+bpo-amd64",
		"linux-image-unsigned-6.8.0-45-generic":                     "6.8.0-45-generic",
		"proxmox-kernel-6.8 proxmox-kernel-6.8.12-4-pve-signed":     "6.8.12-4-pve",
	} {
		if got := newerKernel(packages, running); got != want {
			t.Errorf("newerKernel(%q) = %q, want %q", packages, got, want)
		}
	}
}

func TestOSName(t *testing.T) {
	for text, want := range map[string]string{
		"": "",
		"PRETTY_NAME=\"Debian GNU/Linux 12 (bookworm)\"\nVERSION_ID=\"12\"\n": "Debian GNU/Linux 12 (bookworm)",
		"# an image\nNAME='Appliance'\nVERSION_ID=4\nIMAGE_VERSION=2031\n":    "Appliance 4 2031",
	} {
		if got := osName(parseOSRelease(text)); got != want {
			t.Errorf("the name in %q is %q, want %q", text, got, want)
		}
	}
}

func TestOtherOS(t *testing.T) {
	for installed, want := range map[string]string{"": "", "0.0.0.0": "", "4081.2.0": "", "4081.2.1": "4081.2.1"} {
		if got := otherOS(installed, "4081.2.0"); got != want {
			t.Errorf("otherOS(%q) = %q, want %q", installed, got, want)
		}
	}
}

// TestRequestNamesItsKernel: each trigger that knows the new kernel says so, unless the reboot is a soft one.
func TestRequestNamesItsKernel(t *testing.T) {
	file := filepath.Join(t.TempDir(), "reboot-required")
	hosttest.Write(t, file, "")
	hosttest.Write(t, file+".pkgs", "libc6\nlinux-image-99.1.0-1-amd64\n")
	fakeNeedrestart(t, `printf 'NEEDRESTART-KCUR: 98.1.0-1-amd64\nNEEDRESTART-KEXP: 99.1.0-1-amd64\nNEEDRESTART-KSTA: 3\n'`)
	byNeedrestart := &Triggers{settings: &config.Config{Triggers: config.Triggers{Needrestart: true}}}
	for _, h := range []*Triggers{withFile(file), withScript("echo updates; echo kernel: 99.1.0-1-amd64"), byNeedrestart} {
		for _, test := range []struct {
			method config.Method
			want   string
		}{{config.MethodReboot, "99.1.0-1-amd64"}, {config.MethodSoftReboot, ""}} {
			h.settings.Reboot.Method = test.method
			if r, err := h.Wanted(t.Context()); err != nil || len(r) != 1 || r[0].For.Kernel != test.want {
				t.Errorf("%s: Wanted returned %+v, %v, want a request for kernel %q", test.method, r, err, test.want)
			}
		}
	}
	if got := byNeedrestart.Running(t.Context()).Kernel; got != "98.1.0-1-amd64" {
		t.Errorf("the running kernel is %q, want that of needrestart", got)
	}
	h := withFile(file)
	running := h.Running(t.Context())
	if running.Kernel == "" || running.OS == "" {
		t.Fatalf("the machine runs %+v", running)
	}
	for _, script := range []string{"echo kernel: updated", "echo kernel: " + running.Kernel} {
		if r, err := withScript(script).Wanted(t.Context()); err != nil || len(r) != 1 || r[0].For != (machine.Release{}) {
			t.Errorf("%s: Wanted returned %+v, %v, want a request for no other kernel", script, r, err)
		}
	}
}

func FuzzRelease(f *testing.F) {
	f.Add("linux-image-6.1.0-21-amd64\nkernel: 6.1\nPRETTY_NAME=\"a\x1b\"\n")
	f.Fuzz(func(t *testing.T, text string) {
		for _, name := range []string{newerKernel(text, "5.0"), namedKernel(text, "5.0"), otherOS(text, "1"), osName(parseOSRelease(text))} {
			if len(name) > maxRelease || strings.ContainsAny(name, "\n\x00\x1b") {
				t.Errorf("%q is no short line", name)
			}
		}
	})
}

func TestPlatform(t *testing.T) {
	for osRelease, want := range map[string]string{
		"ID=debian\nVERSION_ID=\"12\"\nVERSION_CODENAME=bookworm": "debian bookworm amd64",
		"ID=ubuntu\nVERSION_ID=\"24.04\"\nVERSION_CODENAME=noble": "ubuntu noble amd64",
		"ID=\"rocky\"\nVERSION_ID=\"9.4\"":                        "rocky 9 amd64",
		"ID=fedora\nVERSION_ID=41\nVERSION_CODENAME=\"\"":         "fedora 41 amd64",
	} {
		if got := platform(parseOSRelease(osRelease), "amd64"); got != want {
			t.Errorf("the platform of %q is %q, want %q", osRelease, got, want)
		}
	}
}
