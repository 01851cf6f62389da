package triggers

import (
	"cmp"
	"context"
	"os"
	"regexp"
	"runtime"
	"strings"

	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/line"
)

const maxRelease = 100 // bytes

// Running returns what the machine runs. If needrestart is a trigger, it names the kernel, as it does in its requests.
func (t *Triggers) Running(ctx context.Context) machine.Release {
	system := osRelease()
	r := machine.Release{Kernel: runningKernel(), OS: osName(system), Distribution: line.Of(cmp.Or(system["ID"], "linux"), maxRelease)}
	r.Platform = platform(system, runtime.GOARCH)
	if t.settings.Triggers.Needrestart {
		if _, err := t.needrestart.Wanted(ctx); err == nil && t.needrestart.last.running != "" {
			r.Kernel = line.Of(t.needrestart.last.running, maxRelease)
		}
	}
	return r
}

// platform returns a name such as "debian bookworm amd64" or "rocky 9 arm64". It has no minor version, because updates change that.
func platform(system map[string]string, architecture string) string {
	major, _, _ := strings.Cut(system["VERSION_ID"], ".")
	return line.Of(system["ID"]+" "+cmp.Or(system["VERSION_CODENAME"], major)+" "+architecture, maxRelease)
}

func runningKernel() string {
	text, _ := os.ReadFile("/proc/sys/kernel/osrelease") // without it the kernel is unknown
	return strings.TrimSpace(string(text))
}

// osRelease returns the variables of os-release(5), or none.
func osRelease() map[string]string {
	text, _, err := fetch.File("/etc/os-release", maxText)
	if err != nil {
		text, _, _ = fetch.File("/usr/lib/os-release", maxText) // without both the system is unknown
	}
	return parseOSRelease(string(text))
}

func parseOSRelease(text string) map[string]string {
	values := map[string]string{}
	for assignment := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(assignment), "=")
		values[name] = strings.Trim(value, `"'`)
	}
	return values
}

// osName returns the name of a system, with the versions that it does not include.
func osName(values map[string]string) string {
	name := values["PRETTY_NAME"]
	if name == "" {
		name = values["NAME"]
	}
	for _, version := range []string{values["VERSION_ID"], values["IMAGE_VERSION"]} {
		if !strings.Contains(name, version) {
			name += " " + version
		}
	}
	return line.Of(strings.TrimSpace(name), maxRelease)
}

// kernelPackage matches the names of kernel packages of Debian, Ubuntu and Proxmox, which include the release.
var kernelPackage = regexp.MustCompile(`^(?:linux-image(?:-unsigned)?|proxmox-kernel|pve-kernel)-(\d+\.\d+\.\d+\S*?)(?:-signed|-unsigned)?$`)

// newerKernel returns the newest kernel in a list of packages if it is newer than the running one, and otherwise "".
// Boot loaders start the newest, so a reboot is not for an older kernel, or for another flavour of the same version.
func newerKernel(packages, running string) (newest string) {
	version := machine.ParseKernel(running)
	for name := range strings.FieldsSeq(packages) {
		m := kernelPackage.FindStringSubmatch(name)
		if m != nil && !strings.HasSuffix(name, "-dbg") && machine.ParseKernel(m[1]).Compare(version) > 0 {
			newest, version = m[1], machine.ParseKernel(m[1])
		}
	}
	return line.Of(newest, maxRelease)
}

// namedKernel returns the kernel that a sentinel command names in a line "kernel: RELEASE", unless that one runs.
func namedKernel(output, running string) string {
	for text := range strings.Lines(output) {
		if words := strings.Fields(text); len(words) == 2 && words[0] == "kernel:" && machine.ParseKernel(words[1]).HasVersion() && words[1] != running {
			return line.Of(words[1], maxRelease)
		}
	}
	return ""
}

// otherOS returns the version that update_engine has installed, unless that one runs or is unknown: 0.0.0.
func otherOS(installed, running string) string {
	if strings.Trim(installed, "0.") == "" || installed == running {
		return ""
	}
	return line.Of(installed, maxRelease)
}
