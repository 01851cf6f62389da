package agent

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/agent/presence"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
)

// reportAtMost prints a figure, and compares it with its target.
func reportAtMost(b *testing.B, got, target float64, unit string) {
	b.ReportMetric(got, unit)
	verdict := "met"
	if got > target {
		verdict = "missed"
	}
	b.Logf("%s: %.4g; target: at most %g, %s", unit, got, target, verdict)
}

var period = flag.Duration("period", fullPeriod, "how long BenchmarkRollout counts the idle cost, and that of reboots; whole minutes")

// BenchmarkRollout measures in real time what an idle fleet and a rollout cost: see [costs]. Each run takes 20 minutes, or 30
// with 5,000 machines.
func BenchmarkRollout(b *testing.B) {
	for _, n := range []int{50, 500, 5000} {
		onEachSite(b, n, func(b *testing.B, s *site) {
			cpu, began := s.cpuSeconds(), time.Now()
			if s.hasConsole {
				s.openConsole()
			}
			leases, term := s.startApplications(), s.term()
			found := s.measure(*period)
			s.reportHarm(b, leases, term)
			b.ReportMetric((s.cpuSeconds()-cpu)/time.Since(began).Seconds(), "store-cores")
			reportAtMost(b, found.idle.requests, 10, "requests/idle-minute")
			reportAtMost(b, found.idle.kB, 3, "kB/idle-minute")
			reportAtMost(b, found.idle.writes, 0, "writes/idle-minute")
			reportAtMost(b, found.turn.requests, 100, "requests/turn")
			reportAtMost(b, found.turn.kB, 120, "kB/turn")
			b.ReportMetric(found.turn.writes, "writes/turn")
			for unit, c := range map[string]cost{"join": found.join, "console": found.console} {
				b.ReportMetric(c.requests, "requests/"+unit)
				b.ReportMetric(c.kB, "kB/"+unit)
				b.ReportMetric(c.writes, "writes/"+unit)
			}
		})
	}
}

// BenchmarkStatus runs 'locksmithctl rollout status' while 5,000 machines wait, beside the last release.
func BenchmarkStatus(b *testing.B) {
	for name, dir := range map[string]string{"now": "../../../bin/", "released": "../../../bin/released/"} {
		b.Run(name, func(b *testing.B) {
			s := newSite(b, dir+"coordd")
			s.start(0)
			s.writeRollout(5000)
			environ, err := cluster.Environ(b.TempDir())
			testenv.Must(b, err)
			for b.Loop() {
				status := exec.Command(dir+"locksmithctl", "--endpoint", s.store.Endpoints()[0], "rollout", "status")
				status.Env = environ
				if out, _ := status.CombinedOutput(); !strings.Contains(string(out), "5000") { // its exit code says that the rollout goes on
					b.Fatalf("the status is %s", out)
				}
			}
			reportAtMost(b, b.Elapsed().Seconds()/float64(b.N), 1, "s/status")
		})
	}
}

// writeRollout writes the keys of n machines that wait in the queue for a rollout.
func (s *site) writeRollout(n int) {
	ctx := s.Context()
	lease, err := s.operator.Grant(ctx, 3600)
	testenv.Must(s, err)
	s.forEach(n, func(i int) error {
		r, why := recordOf(i), reason.List{{Code: reason.LongQueue, Subject: crowdGroup}}
		return errors.Join(s.group.Enqueue(ctx, lease.ID, r), s.group.Report(ctx, lease.ID, slots.Status{
			ID: r.ID, Hostname: r.Hostname, Zone: r.Zone, Stage: r.Stage, BootID: r.ID, State: slots.AgentState(Queued.String()), Since: time.Now(), Wanted: "a new kernel",
			Kernel: oldRelease.Kernel, OS: oldRelease.OS, Reasons: why, Blocked: why.Sentences(), Rollouts: &slots.Consent{Reboot: true},
		}))
	})
	s.startRollout()
	s.forEach(n, func(i int) error {
		r, inbox := recordOf(i), rollout.NewStore(s.operator, slots.DefaultPrefix).Inbox(crowdGroup)
		own, _, err := inbox.Read(ctx, func(string) *rollout.Target { return &rollout.Target{ID: r.ID, Hostname: r.Hostname} })
		if err == nil {
			_, err = inbox.Report(ctx, &own[0], rollout.Progress{Attempt: 1, State: rollout.Waiting, Waiting: time.Now(), BootID: r.ID})
		}
		return err
	})
}

// BenchmarkOutage measures how long all machines need to connect, log in and report after an outage that has outlasted their
// leases: first of the network, and then of all members.
func BenchmarkOutage(b *testing.B) {
	const outage = (presence.SessionTTLSeconds + 5) * time.Second
	for _, n := range []int{500, 5000} {
		onEachSite(b, n, func(b *testing.B, s *site) {
			leases := s.startApplications()
			b.Run("network", func(b *testing.B) { s.measureReturn(b, leases, func() { time.Sleep(outage) }) })
			b.Run("members", func(b *testing.B) {
				s.measureReturn(b, leases, func() {
					s.store.Kill()
					time.Sleep(outage)
					for _, m := range s.store.Members {
						testenv.Must(b, m.Start())
					}
					for _, m := range s.store.Members {
						testenv.Must(b, m.AwaitReady(b.Context()))
					}
				})
			})
		})
	}
}

// measureReturn cuts all machines off during an outage, lets them come back, and reports the harm.
func (s *site) measureReturn(b *testing.B, leases []clientv3.LeaseID, outage func()) {
	heal := s.cutOff()
	outage()
	client := s.connectOperator(&meter{})
	read := func(part string, options ...clientv3.OpOption) *clientv3.TxnResponse {
		keys := clientv3.OpGet(slots.DefaultPrefix+part, append(options, clientv3.WithPrefix(), clientv3.WithKeysOnly())...)
		resp, err := slots.Txn(b.Context(), client, "measure", nil, keys)
		testenv.Must(b, err)
		return resp
	}
	s.takeCosts()
	before, cpu, began := read("/missing/").Header, s.cpuSeconds(), time.Now()
	healing, healed := context.WithCancel(b.Context())
	defer healed()
	s.running.Go(func() { heal(healing) })
	missing, back := 0, 0
	look := func() bool {
		missing = max(missing, len(read("/missing/").Responses[0].GetResponseRange().Kvs))
		back = len(read("/agents/", clientv3.WithMinModRev(before.Revision+1)).Responses[0].GetResponseRange().Kvs)
		if testing.Verbose() {
			b.Logf("%d machines are back after %.0f s", back, time.Since(began).Seconds())
		}
		return back == len(s.machines)
	}
	s.await("come back", look)
	healed()
	b.ReportMetric(time.Since(began).Seconds(), "s/return")
	for end := time.Now().Add(3 * applicationTTLSeconds * time.Second); time.Now().Before(end); time.Sleep(3 * time.Second) {
		look() // the machines now read what they have missed
	}
	b.ReportMetric(s.takeCosts().requests/float64(len(s.machines)), "requests/machine")
	b.ReportMetric(s.cpuSeconds()-cpu, "store-cpu-s")
	b.ReportMetric(0, "ns/op")
	s.reportHarm(b, leases, before.RaftTerm)
	reportAtMost(b, float64(missing), 0, "missing")
	reportAtMost(b, float64(len(s.machines)-back), 0, "silent-again")
}

// reportHarm reports the elections since a term, and how many of the applications' leases have ended.
func (s *site) reportHarm(b *testing.B, leases []clientv3.LeaseID, term uint64) {
	lost := 0.0
	for _, lease := range leases {
		left, err := s.operator.TimeToLive(b.Context(), lease)
		testenv.Must(b, err)
		lost += number(left.TTL < 0)
	}
	reportAtMost(b, float64(s.term()-term), 0, "elections")
	reportAtMost(b, lost, 0, "lost-leases")
}

func (s *site) term() uint64 {
	resp, err := slots.Txn(s.Context(), s.operator, "read the term", nil, clientv3.OpGet(recipes.EpochKey))
	testenv.Must(s, err)
	return resp.Header.RaftTerm
}

// takeCosts returns the cost of all machines since the last call.
func (s *site) takeCosts() (sum cost) {
	for _, m := range s.machines {
		sum = sum.plus(m.take())
	}
	return sum
}

const applicationTTLSeconds = recipes.DefaultTTLSeconds

// startApplications keeps one lease alive at each member. They need processes of their own: this one is busy with the machines.
func (s *site) startApplications() (leases []clientv3.LeaseID) {
	environ, err := cluster.Environ(s.TempDir())
	testenv.Must(s, err)
	for _, endpoint := range s.store.Endpoints() {
		lease, err := s.operator.Grant(s.Context(), applicationTTLSeconds)
		testenv.Must(s, err)
		leases = append(leases, lease.ID)
		s.running.Go(func() {
			for ; s.Context().Err() == nil; time.Sleep(time.Second) {
				keep := exec.CommandContext(s.Context(), "../../../bin/coordctl", "--endpoints", endpoint, "lease", "keep-alive", fmt.Sprintf("%x", lease.ID))
				keep.Env = environ
				_ = keep.Run() // it ends in an outage
			}
		})
	}
	return leases
}
