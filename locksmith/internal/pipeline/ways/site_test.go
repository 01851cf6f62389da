package ways

import (
	"context"
	"crypto/rand"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const (
	group     = "web"
	unit      = "nginx.service"
	unitGroup = "unit-" + unit
	patience  = 2 * time.Minute
)

// startStore starts a store without TLS and users, because hundreds of processes would each log in. The client uses the first member.
func startStore(t *testing.T, size int) (*clientv3.Client, []*cluster.Member) {
	spec := cluster.Spec{Program: testenv.Program(t, "coordd"), Size: size, Dir: t.TempDir(), Plain: true}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	c, err := cluster.Start(ctx, spec)
	testenv.Must(t, err)
	t.Cleanup(c.Kill)
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: c.Endpoints()[:1]})
	testenv.Must(t, err)
	t.Cleanup(func() { client.Close() })
	return client, c.Members
}

// site is one case: a group below a prefix of its own, and the machine that takes the way.
type site struct {
	*machine
	way      rules.Way
	door     door
	operator *machine // where commands about the group run
	canaries []string
	flags    []string // of reboot and lock

	hasRollout bool // for a reboot or an update
	wasDenied  bool // the last request of lock or FleetLock
}

func newSite(t *testing.T, store *clientv3.Client, way rules.Way) *site {
	t.Parallel()
	return siteOf(t, store, way)
}

// siteOf is newSite for a test that is parallel already.
func siteOf(t *testing.T, store *clientv3.Client, way rules.Way) *site {
	m := newMachine(t, "web-1", store, rand.Text())
	return &site{machine: m, operator: m, way: way, door: doors[way]}
}

func (s *site) newMachine(name string) *machine { return newMachine(s.t, name, s.store, s.prefix) }

// must runs a command of an operator.
func (s *site) must(args ...string) string {
	s.t.Helper()
	out, err := s.operator.ctl(args...)
	if err != nil {
		s.t.Fatalf("locksmithctl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

// reasons returns what the user can read about the request, without warnings.
func (s *site) reasons() string {
	text := s.read(agentLog)
	switch {
	case s.has(requestLog):
		text = s.read(requestLog)
	case s.way == rules.RolloutRestart:
		text = s.progress(unit)
	case s.way == rules.RolloutReboot, s.way == rules.RolloutUpdate:
		text += s.progress("")
	}
	return regexp.MustCompile(`(?m)^Warning: .*`).ReplaceAllString(text, "") + s.read(scriptLog)
}

// progress returns the reason that the agent has reported to the rollout for a unit or, with "", for reboots and updates.
func (s *site) progress(unit string) (why string) {
	inbox := rollout.NewStore(s.store, s.prefix).Inbox(group)
	all, _, err := inbox.Read(s.t.Context(), func(string) *rollout.Target { return &rollout.Target{ID: s.name, Hostname: s.name} })
	testenv.Must(s.t, err)
	for _, a := range all {
		if a.Rollout.Unit == unit {
			why += a.Reported.Why
		}
	}
	return why
}

// isRefused reports whether the user must ask again.
func (s *site) isRefused() bool { return (s.wasDenied || s.request.hasEnded()) && !s.hasGoneDown() }

// isBack reports whether the machine no longer counts as down, so that another could go.
func (s *site) isBack() bool {
	if s.way == rules.WithoutSlot {
		return matches("state=idle", s.read(agentLog))
	}
	_, err := s.ctl("lock", "--dry-run", "web-9")
	return err == nil
}

func matches(pattern, text string) bool { return regexp.MustCompile(pattern).MatchString(text) }

// day returns the date in so many days.
func day(n int) string { return time.Now().UTC().AddDate(0, 0, n).Format(time.DateOnly) }
