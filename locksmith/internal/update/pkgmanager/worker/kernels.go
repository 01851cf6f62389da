package worker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
)

// kernelInName finds the release in the name of a package such as linux-headers-6.1.0-18-common.
var kernelInName = regexp.MustCompile(`-(\d+\.\d+\.\d+(?:\+[a-z0-9+.]+)?(?:-\d+)?)`)

func runningKernel() (string, error) {
	release, err := os.ReadFile("/proc/sys/kernel/osrelease")
	return strings.TrimSpace(string(release)), err
}

// newKernel returns the release of the newest installed kernel, or "" if that one runs or there is none.
func newKernel(root fs.FS, running string) string {
	var releases []string
	images, _ := fs.Glob(root, "boot/vmlinu[xz]-[1-9]*") // the pattern is valid; rescue images begin with 0
	for _, image := range images {
		_, release, _ := strings.Cut(image, "-")
		releases = append(releases, release)
	}
	images, _ = fs.Glob(root, "usr/lib/modules/*/vmlinuz") // likewise
	for _, image := range images {
		releases = append(releases, path.Base(path.Dir(image)))
	}
	if len(releases) == 0 {
		return ""
	}
	newest := slices.MaxFunc(releases, func(a, b string) int {
		return compareRPM(strings.ReplaceAll(a, "-", "."), strings.ReplaceAll(b, "-", "."))
	})
	if newest == running {
		return ""
	}
	return newest
}

// removeKernels removes the kernels that 'apt-get autoremove' would remove.
func (a *apt) removeKernels(ctx context.Context) ([]pkg, error) {
	unused, err := a.unusedKernels(ctx)
	if err != nil || len(unused) == 0 {
		return nil, err
	}
	remove := append(a.removal("-o", "APT::Get::AutomaticRemove=false", "remove"), names(unused)...)
	out, err := a.query(ctx, slices.Concat(remove, []string{"--simulate"})...)
	if err != nil {
		return nil, err
	}
	changed := slices.Concat(findPackages(aptRemoves, out), findPackages(aptInstalls, out))
	if others := without(changed, unused); len(others) > 0 {
		return nil, fmt.Errorf("apt would also change %s", summary(others))
	}
	if err := a.change(ctx, remove...); err != nil {
		// apt has already forgotten that it installed these packages automatically, and would keep them forever.
		return nil, errors.Join(err, a.change(ctx, append([]string{"apt-mark", "auto"}, names(unused)...)...))
	}
	return unused, nil
}

func (a *apt) removal(args ...string) []string {
	return append(a.command("apt-get", systemIndex, a.options.general, "-o", "APT::Get::Remove=true"), args...)
}

func (a *apt) unusedKernels(ctx context.Context) ([]pkg, error) {
	isWanted, err := a.setting(ctx, "Unattended-Upgrade::Remove-Unused-Kernel-Packages/b")
	if err != nil || isWanted == "false" {
		return nil, err
	}
	running, err := runningKernel()
	if err != nil {
		return nil, err
	}
	patterns, err := a.query(ctx, a.command("apt-config", systemIndex, a.options.general, "dump", "--format=%v%n", "APT::VersionedKernelPackages")...)
	if err != nil {
		return nil, err
	}
	out, err := a.query(ctx, a.removal("--simulate", "autoremove")...)
	if err != nil {
		return nil, err
	}
	return otherKernels(findPackages(aptRemoves, out), strings.Fields(patterns), running)
}

// otherKernels returns the packages that belong to a kernel, but to no flavor of the running one. Their names consist
// of a match of one of the patterns, and a release.
func otherKernels(packages []pkg, patterns []string, running string) ([]pkg, error) {
	isKernel, err := regexp.Compile(`^(?:` + strings.Join(patterns, "|") + `)` + kernelInName.String())
	if err != nil {
		return nil, fmt.Errorf("APT::VersionedKernelPackages: %w", err)
	}
	return slices.DeleteFunc(slices.Clone(packages), func(p pkg) bool {
		isRunning := slices.Contains(kernelInName.FindAllString(p.Name, -1), kernelInName.FindString("-"+running))
		return isRunning || !isKernel.MatchString(p.Name)
	}), nil
}

// removeKernels leaves the kernels to the upgrade, in which dnf applies installonly_limit and protects the running kernel.
func (*dnf) removeKernels(context.Context) ([]pkg, error) { return nil, nil }
