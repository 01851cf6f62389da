package quorum

import (
	"context"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// effect is what an action does to a member that runs on its machine.
type effect int

const (
	beside  effect = iota // another service runs the member. The unit may still carry its traffic
	mayStop               // it is unknown which unit runs the member, as in a container
	stops
)

// units is the part of [systemd.Manager] that tells which unit runs a member.
type units interface {
	Unit(ctx context.Context, name string) (systemd.Unit, error)
	Requirements(ctx context.Context, unit string) ([]string, error)
}

// system is where processes and units are looked up.
type system struct {
	proc    fs.FS
	systemd units
}

func thisSystem() *system { return &system{os.DirFS("/proc"), systemd.Manager{}} }

// effectOf returns what the restart of a unit does.
func (s *system) effectOf(ctx context.Context, unit string) effect {
	const timeout = 2 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var effects []effect
	for _, cgroup := range s.cgroupsOf("coordd", "etcd") {
		effects = append(effects, s.effectOn(ctx, unit, cgroup))
	}
	if len(effects) == 0 {
		return mayStop
	}
	return slices.Max(effects)
}

// effectOn returns what the restart of a unit does to the processes of a cgroup.
func (s *system) effectOn(ctx context.Context, unit, cgroup string) effect {
	if slices.Contains(strings.Split(cgroup, "/"), unit) {
		return stops
	}
	service := path.Base(cgroup)
	if !strings.HasPrefix(cgroup, "/system.slice/") || !strings.HasSuffix(service, ".service") {
		return mayStop
	}
	required, err := s.systemd.Requirements(ctx, service)
	switch {
	case err != nil:
		return mayStop
	case slices.Contains(required, unit):
		return stops
	}
	return beside
}

// isStopped reports whether a unit is known not to run.
func (s *system) isStopped(ctx context.Context, unit string) bool {
	u, err := s.systemd.Unit(ctx, unit)
	return err == nil && (u.HasStopped() || u.AwaitsRestart())
}

// cgroupsOf returns the cgroups in which one of these programs runs. Everybody may read the two files that tell. To find the
// owner of a port would need CAP_SYS_PTRACE, which the sandbox of an agent lacks.
func (s *system) cgroupsOf(programs ...string) (cgroups []string) {
	processes, _ := fs.Glob(s.proc, "[0-9]*") // the pattern is valid
	for _, pid := range processes {
		name, err := fs.ReadFile(s.proc, pid+"/comm")
		if err != nil || !slices.Contains(programs, strings.TrimSpace(string(name))) {
			continue
		}
		if text, err := fs.ReadFile(s.proc, pid+"/cgroup"); err == nil { // otherwise it has ended
			cgroups = append(cgroups, systemdCgroup(string(text)))
		}
	}
	slices.Sort(cgroups)
	return slices.Compact(cgroups)
}

// systemdCgroup returns the path in systemd's hierarchy, given the content of /proc/PID/cgroup.
func systemdCgroup(text string) (unified string) {
	for line := range strings.SplitSeq(text, "\n") {
		if _, legacy, ok := strings.Cut(line, ":name=systemd:"); ok {
			return legacy
		}
		if cgroup, ok := strings.CutPrefix(line, "0::"); ok {
			unified = cgroup
		}
	}
	return unified
}
