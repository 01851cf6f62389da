//go:build long

package machines_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/history"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	rebootWanted = "/run/reboot-required"
	rolloutTime  = 3 * time.Minute // limit for each wait
	slotsPrefix  = "locksmith/"
	counterKey   = "counter"
)

// rollout is a fleet whose first machines are the members of the store, with an agent on each machine.
type rollout struct {
	*testing.T
	*machines.Fleet
	members   []*machines.Machine
	endpoints []string
	access    []string         // flags with which commands on the host are admitted
	client    *clientv3.Client // of the test, which is on the bridge
}

// newRollout boots machines. The first ones, as many as members says, run coordd. adjust changes their specs.
func newRollout(t *testing.T, size, members int, adjust ...func(*machines.Spec)) *rollout {
	t.Helper()
	r := &rollout{T: t, Fleet: newFleet(t)}
	r.addMachines("http", size, members, adjust)
	r.boot()
	r.connect()
	return r
}

// addMachines adds the machines of [newRollout]. The URLs of the store have the scheme.
func (r *rollout) addMachines(scheme string, size, members int, adjust []func(*machines.Spec)) {
	t := r.T
	var cluster []string
	for i := range members {
		address := fmt.Sprintf(machines.IPFormat, machines.FirstIP+i)
		r.endpoints = append(r.endpoints, scheme+"://"+address+":2379")
		cluster = append(cluster, fmt.Sprintf("m%d=%s://%s:2380", i+1, scheme, address))
	}
	for i := range size {
		spec := machines.Spec{
			Name:     fmt.Sprintf("m%d", i+1),
			Programs: map[string]string{"/usr/bin/locksmithd": testenv.Program(t, "locksmithd")},
			Files: map[string]string{
				"/usr/lib/systemd/system/locksmithd.service":              deployed(t, "locksmithd.service"),
				"/etc/systemd/system/locksmithd.service.d/container.conf": deployed(t, "locksmithd-container.conf"),
				"/etc/locksmith/locksmith.env": "LOCKSMITHD_POLL=500ms\nLOCKSMITHD_HEALTH_STABLE_FOR=500ms\nLOCKSMITHD_ENDPOINTS=" + strings.Join(r.endpoints, ",") +
					"\nLOCKSMITHCTL_ENDPOINT=" + strings.Join(r.endpoints, ",") + "\n",
			},
			Units: []string{"locksmithd.service"},
		}
		if i < members {
			r.makeMember(&spec, r.endpoints[i], strings.Join(cluster, ","))
		}
		for _, change := range adjust {
			change(&spec)
		}
		m := r.Add(spec)
		if i < members {
			r.members = append(r.members, m)
		}
	}
}

// boot turns all machines on and waits until they are up.
func (r *rollout) boot() {
	r.Helper()
	r.Start()
	for _, m := range r.Machines {
		m.WaitBoots(harness.WithTimeout(r.T, rolloutTime), 1)
	}
}

// connect makes the test a client of the store.
func (r *rollout) connect() { r.Helper(); r.connectWith(nil) }

func (r *rollout) connectWith(config *tls.Config) {
	r.Helper()
	client, err := clientv3.New(clientv3.Config{
		Endpoints: r.endpoints, TLS: config, Logger: zap.NewNop(),
		DialKeepAliveTime: time.Second, DialKeepAliveTimeout: time.Second, // a machine that is off answers nothing
	})
	testenv.Must(r.T, err)
	r.Cleanup(func() { client.Close() })
	r.client = client
}

// makeMember installs coordd as its package does, with the settings of one member.
func (r *rollout) makeMember(spec *machines.Spec, clientURL, cluster string) {
	spec.Programs["/usr/bin/coordd"] = testenv.Program(r.T, "coordd")
	for path, source := range map[string]string{
		"/usr/lib/systemd/system/coordd.service": "coordd.service",
		"/usr/lib/sysusers.d/coordd.conf":        "coordd-sysusers.conf",
	} {
		spec.Files[path] = deployed(r.T, source)
	}
	peerURL := strings.TrimSuffix(clientURL, "79") + "80"
	spec.Files["/etc/coordd/coordd.env"] = strings.Join([]string{
		"COORDD_NAME=" + spec.Name, "COORDD_INITIAL_CLUSTER=" + cluster, "COORDD_ALLOW_OPEN=true",
		"COORDD_LISTEN_CLIENT_URLS=" + clientURL, "COORDD_ADVERTISE_CLIENT_URLS=" + clientURL,
		"COORDD_LISTEN_PEER_URLS=" + peerURL, "COORDD_INITIAL_ADVERTISE_PEER_URLS=" + peerURL,
	}, "\n") + "\n"
	spec.Units = append(spec.Units, "coordd.service")
	spec.Vital = append(spec.Vital, "coordd.service")
}

// deployed returns a file of deploy/systemd.
func deployed(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../../deploy/systemd", name))
	testenv.Must(t, err)
	return string(text)
}

// wantReboots requests a reboot of each machine.
func (r *rollout) wantReboots(machines ...*machines.Machine) {
	r.Helper()
	for _, m := range machines {
		m.WriteFile(rebootWanted, "")
	}
}

// changes returns all changes of the store since its beginning.
func (r *rollout) changes() (changes []history.Event) {
	r.Helper()
	ctx := harness.WithTimeout(r.T, time.Minute)
	present, err := r.client.Get(ctx, counterKey)
	testenv.Must(r.T, err)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for resp := range r.client.Watch(ctx, "\x00", clientv3.WithFromKey(), clientv3.WithRev(1)) {
		testenv.Must(r.T, resp.Err())
		for _, e := range resp.Events {
			changes = append(changes, history.EventOf(e))
		}
		if n := len(changes); n > 0 && changes[n-1].Revision >= present.Header.Revision {
			return changes
		}
	}
	r.Fatalf("the history ended early: %v", context.Cause(ctx))
	return nil
}

// awaitHolders waits until wanted returns true for the phases of the slots, by the names of their machines.
func (r *rollout) awaitHolders(what string, wanted func(phases map[string]string) bool) {
	r.Helper()
	names, phases := r.names(), map[string]string{}
	r.follow(slotsPrefix, func(c history.Event) bool {
		var record struct {
			Phase     string `json:"phase"`
			StandsFor string `json:"stands_for"` // the second key of a restart, for earlier releases
		}
		name := names.Of(c.Key)
		switch {
		case !strings.Contains(c.Key, "/holders/"):
		case c.Deleted:
			delete(phases, name)
		default:
			testenv.Must(r.T, json.Unmarshal([]byte(c.Value), &record))
			if record.StandsFor == "" {
				phases[name] = record.Phase
			}
		}
		return wanted(phases)
	}, func() string { return fmt.Sprintf("wait for %s: the holders are %v", what, phases) })
}

// awaitAgent waits until a machine's agent reports a state, and a reason that contains why.
func (r *rollout) awaitAgent(m *machines.Machine, state, why string) {
	r.Helper()
	last, reached := "", false
	r.follow(slotsPrefix+"agents/", func(c history.Event) bool {
		if !strings.HasSuffix(c.Key, "/"+m.ID) || c.Deleted {
			return reached
		}
		last = c.Value
		var status struct {
			State   string   `json:"state"`
			Blocked []string `json:"blocked"`
		}
		testenv.Must(r.T, json.Unmarshal([]byte(c.Value), &status))
		reached = status.State == state && strings.Contains(strings.Join(status.Blocked, "\n"), why)
		return reached
	}, func() string {
		return fmt.Sprintf("wait until the agent of %s is %s: %s: it is %s", m.Name, state, why, last)
	})
}

// follow calls seen for each key with a prefix, then with an empty change, then for each new change. It returns when
// seen returns true for the empty change or a later one.
func (r *rollout) follow(prefix string, seen func(history.Event) bool, failed func() string) {
	r.Helper()
	ctx := clientv3.WithRequireLeader(harness.WithTimeout(r.T, rolloutTime))
	present, err := r.client.Get(ctx, prefix, clientv3.WithPrefix())
	testenv.Must(r.T, err)
	for _, kv := range present.Kvs {
		seen(history.EventOf(&clientv3.Event{Kv: kv}))
	}
	if seen(history.Event{}) {
		return
	}
	next := present.Header.Revision + 1
	for ctx.Err() == nil {
		// The member may reboot, so each watch continues where the last one ended.
		for resp := range r.client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(next)) {
			for _, e := range resp.Events {
				next = e.Kv.ModRevision + 1
				if seen(history.EventOf(e)) {
					return
				}
			}
		}
	}
	r.Fatal(failed())
}

// names returns the names of the machines by machine ID.
func (r *rollout) names() machines.Names {
	names := machines.Names{}
	for _, m := range r.Machines {
		names[m.ID] = m.Name
	}
	return names
}

// violations returns violations of the rules, to which it adds the names, the group and the members.
func (r *rollout) violations(rules machines.Rules, changes []history.Event) []string {
	for _, m := range r.members {
		rules.Members = append(rules.Members, m.Name)
	}
	rules.Names, rules.Group = r.names(), "default"
	down, wrong := machines.Outages(r.Events())
	return append(wrong, rules.Check(down, changes)...)
}

// ack is a write that the store has acknowledged.
type ack struct {
	n  int
	at time.Time
}

// writer writes ascending numbers until it is stopped.
type writer struct {
	stop context.CancelFunc
	runs sync.WaitGroup
	acks []ack
}

func (r *rollout) startWriter() *writer {
	ctx, stop := context.WithCancel(r.Context())
	w := &writer{stop: stop}
	w.runs.Go(func() {
		for n := 1; ctx.Err() == nil; n++ {
			attempt, cancel := context.WithTimeout(ctx, time.Second)
			_, err := r.client.Put(attempt, counterKey, strconv.Itoa(n))
			cancel()
			if err == nil {
				w.acks = append(w.acks, ack{n, time.Now()})
			}
			select {
			case <-ctx.Done():
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
	return w
}

// check compares the acknowledged writes with the history. The store must have acknowledged a write during each outage.
func (w *writer) check(r *rollout, changes []history.Event) {
	r.Helper()
	written := map[string]bool{}
	for _, c := range changes {
		if c.Key == counterKey {
			written[c.Value] = true
		}
	}
	var longest time.Duration
	for i, a := range w.acks {
		if !written[strconv.Itoa(a.n)] {
			r.Errorf("the acknowledged write %d is lost", a.n)
		}
		if i > 0 {
			longest = max(longest, a.at.Sub(w.acks[i-1].at))
		}
	}
	down := map[string]time.Time{}
	for _, e := range r.Events() {
		switch e.What {
		case machines.Stopping:
			down[e.Machine] = e.At
		case machines.Up:
			since, was := down[e.Machine]
			if was && !slices.ContainsFunc(w.acks, func(a ack) bool { return a.at.After(since) && a.at.Before(e.At) }) {
				r.Errorf("no write was acknowledged while %s was down", e.Machine)
			}
		}
	}
	r.Logf("%d writes acknowledged, at most %v apart", len(w.acks), longest.Round(time.Millisecond))
}

// awaitReboots waits until these machines are up for the second time and no slot is held.
func (r *rollout) awaitReboots(machines ...*machines.Machine) {
	r.Helper()
	for _, m := range machines {
		m.WaitBoots(harness.WithTimeout(r.T, rolloutTime), 2)
	}
	r.awaitHolders("all slots to be free", func(phases map[string]string) bool { return len(phases) == 0 })
}

// conclude ends a scenario and checks its history.
func (r *rollout) conclude(w *writer, rules machines.Rules) {
	r.Helper()
	w.stop()
	w.runs.Wait()
	changes := r.changes()
	w.check(r, changes)
	for _, wrong := range r.violations(rules, changes) {
		r.Error(wrong)
	}
}

// TestAllWantToReboot requests a reboot of five machines at the same time. Three of them are members of the store. They
// must reboot one after another, and the store must always serve.
func TestAllWantToReboot(t *testing.T) {
	r := newRollout(t, 5, 3)
	w := r.startWriter()
	start := time.Now()
	r.wantReboots(r.Machines...)
	r.awaitReboots(r.Machines...)
	t.Logf("5 machines rebooted in %v", time.Since(start).Round(100*time.Millisecond))
	r.conclude(w, machines.Rules{MaxDown: 1})
	for _, m := range r.Machines {
		if got := m.Boots(); len(got) != 2 {
			t.Errorf("the machine %s has the boots %v, want two", m.Name, got)
		}
	}
}

// TestMachineThatDoesNotReturn checks that a machine that stays off keeps its slot. No other may reboot until it returns
// or an operator releases its slot and forgets it.
func TestMachineThatDoesNotReturn(t *testing.T) {
	t.Run("returns late", func(t *testing.T) {
		testLost(t, func(r *rollout, lost *machines.Machine) (rules machines.Rules) {
			lost.Start()
			return machines.Rules{MaxDown: 1}
		})
	})
	t.Run("never returns", func(t *testing.T) {
		testLost(t, func(r *rollout, lost *machines.Machine) (rules machines.Rules) {
			r.awaitSilence(lost)
			r.locksmithctl("unlock", lost.ID)
			r.locksmithctl("forget", lost.ID)
			return machines.Rules{MaxDown: 1, GivenUp: []string{lost.Name}}
		})
	})
}

// awaitSilence waits until the status of a machine that is off has expired.
func (r *rollout) awaitSilence(m *machines.Machine) {
	r.Helper()
	harness.AwaitEvery(r.T, time.Second, "the status of "+m.Name+" does not expire", func() bool {
		found, err := r.client.Get(harness.Context(r.T), slotsPrefix+"agents/default/"+m.ID)
		return err == nil && found.Count == 0
	})
}

func testLost(t *testing.T, resolve func(*rollout, *machines.Machine) machines.Rules) {
	r := newRollout(t, 4, 3)
	w := r.startWriter()
	lost, others := r.Machines[3], r.Machines[:3]
	lost.StayOff()
	r.wantReboots(lost)
	lost.WaitEnd(harness.WithTimeout(t, rolloutTime))
	r.wantReboots(others...)
	for _, m := range others {
		r.awaitAgent(m, "queued", "")
	}
	r.awaitHolders("only the lost machine to hold a slot", func(phases map[string]string) bool {
		return len(phases) == 1 && phases[lost.Name] == "rebooting"
	})
	for _, e := range r.Events() {
		if e.What == machines.Stopping && e.Machine != lost.Name {
			t.Errorf("a machine went down while another one held the slot: %v", e)
		}
	}
	rules := resolve(r, lost)
	r.awaitReboots(others...)
	r.conclude(w, rules)
}

// TestLimitOfTwo has two machines down. The checker must report it if only one may be down.
func TestLimitOfTwo(t *testing.T) {
	r := newRollout(t, 3, 1)
	w := r.startWriter()
	r.locksmithctl("set-max", "2")
	lost := r.Machines[1:]
	for _, m := range lost {
		m.StayOff()
	}
	r.wantReboots(lost...)
	for _, m := range lost {
		m.WaitEnd(harness.WithTimeout(t, rolloutTime))
	}
	if wrong := r.violations(machines.Rules{MaxDown: 1}, r.changes()); len(wrong) != 2 ||
		!strings.Contains(wrong[0], "down at") || !strings.Contains(wrong[1], "held by m2 and m3") {
		t.Errorf("two machines are down, but the violations are %q", wrong)
	}
	for _, m := range lost {
		m.Start()
	}
	r.awaitReboots(lost...)
	r.conclude(w, machines.Rules{MaxDown: 2})
}

// TestMachineThatIsCutOff cuts the network of the first machine in the queue, so it must not reboot. When its lease has
// ended, the others must continue.
func TestMachineThatIsCutOff(t *testing.T) {
	r := newRollout(t, 4, 3)
	w := r.startWriter()
	others, apart := r.Machines[:3], r.Machines[3]
	r.locksmithctl("lock", "operator")
	r.wantReboots(apart)
	r.awaitAgent(apart, "queued", "")
	r.wantReboots(others...)
	for _, m := range others {
		r.awaitAgent(m, "queued", "")
	}
	apart.Part()
	r.endLease(apart)
	r.locksmithctl("unlock", "operator")

	// It counts as down until an operator goes on without it.
	harness.Await(t, "the plan does not say how to go on", func() bool {
		return strings.Contains(r.locksmithctl("plan"), "forget "+apart.Name)
	})
	for _, m := range others {
		stayed(t, m)
	}
	r.locksmithctl("forget", apart.Name)

	r.awaitReboots(others...)
	stayed(t, apart)
	apart.Join()
	r.awaitReboots(apart)
	r.conclude(w, machines.Rules{MaxDown: 1})
}

// endLease ends the lease of a machine's agent, which would otherwise take a minute.
func (r *rollout) endLease(m *machines.Machine) {
	r.Helper()
	present, err := r.client.Get(harness.WithTimeout(r.T, time.Minute), slotsPrefix+"agents/default/"+m.ID)
	testenv.Must(r.T, err)
	if len(present.Kvs) != 1 || present.Kvs[0].Lease == 0 {
		r.Fatalf("the agent of %s has no lease: %v", m.Name, present.Kvs)
	}
	_, err = r.client.Revoke(harness.WithTimeout(r.T, time.Minute), clientv3.LeaseID(present.Kvs[0].Lease))
	testenv.Must(r.T, err)
}

// locksmithctl runs a command of an operator and returns its output.
func (r *rollout) locksmithctl(args ...string) string {
	r.Helper()
	cmd := exec.CommandContext(harness.WithTimeout(r.T, time.Minute), testenv.Program(r.T, "locksmithctl"),
		slices.Concat([]string{"-endpoint", strings.Join(r.endpoints, ",")}, r.access, args)...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.Fatalf("locksmithctl %s: %v: %s", strings.Join(args, " "), err, out)
	}
	return string(out)
}
