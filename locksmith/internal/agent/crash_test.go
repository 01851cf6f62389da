package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/slots"
)

// crashing lets the agent crash at a chosen point: after a write to the store
// or an action of the machine. Nothing that the agent does afterwards has an
// effect.
type crashing struct {
	clientv3.KV
	points []string // passed so far
	at     int      // number of the point at which the agent crashes; 0: none
	end    context.CancelFunc
}

var errCrashed = errors.New("the agent has crashed")

// pass records a point, and ends the agent at the chosen one.
func (c *crashing) pass(point string) (crashed bool) {
	c.points = append(c.points, point)
	if len(c.points) == c.at {
		c.end()
		return true
	}
	return c.at != 0 && len(c.points) > c.at
}

func (c *crashing) Txn(ctx context.Context) clientv3.Txn {
	return &crashingTxn{store: c, Txn: c.KV.Txn(ctx)}
}

type crashingTxn struct {
	clientv3.Txn
	store  *crashing
	writes bool
}

func (t *crashingTxn) If(c ...clientv3.Cmp) clientv3.Txn { t.Txn = t.Txn.If(c...); return t }
func (t *crashingTxn) Then(ops ...clientv3.Op) clientv3.Txn {
	for _, op := range ops {
		t.writes = t.writes || !op.IsGet()
	}
	t.Txn = t.Txn.Then(ops...)
	return t
}

// Commit executes the transaction, but the answer to the chosen write is lost.
func (t *crashingTxn) Commit() (*clientv3.TxnResponse, error) {
	resp, err := t.Txn.Commit()
	if t.writes && err == nil && t.store.pass("write") {
		return nil, errCrashed
	}
	return resp, err
}

// scenario is a run of a machine in which a crash can happen at any point.
type scenario struct {
	name    string
	prepare func(w *world)
	perturb func(w *world, step int) // before each step of the first agent
	reboots bool                     // the machine must have rebooted at the end
}

var scenarios = []scenario{
	{name: "a reboot", reboots: true},
	{name: "users are warned", reboots: true, prepare: func(w *world) {
		w.users = config.Users{Block: true, Grace: 5 * time.Second}
		w.machine.sessions = []bus.Session{alice("1")}
	}},
	{name: "logind refuses once", reboots: true, prepare: func(w *world) { w.machine.refuse = errRefused }, perturb: func(w *world, step int) {
		if w.agent.State() == BackingOff {
			w.machine.refuse = nil
		}
	}},
	{name: "the answer is uncertain", reboots: true, prepare: func(w *world) { w.machine.refuse, w.machine.down = bus.ErrUncertain, true }},
	{name: "the request ends right before the reboot", perturb: func(w *world, step int) {
		if w.agent.State() == Rebooting {
			w.machine.wanted = nil
		}
	}},
	{name: "unhealthy for a while after the boot", reboots: true, prepare: func(w *world) {
		w.health.Deadline = 3 * time.Second
		w.machine.sick = "nginx is not running"
	}, perturb: func(w *world, step int) {
		if w.agent.State() == Failed {
			w.machine.sick = ""
		}
	}},
}

// TestCrashPoints ends the agent at every point of every scenario, with and
// without a boot of the machine. Afterwards the machine must reboot once for a
// request, and its slot must be released.
func TestCrashPoints(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				points := s.run(w, 0, false)
				if len(points) < 5 {
					w.Fatalf("the run without a crash has only %d points: %q", len(points), points)
				}
				for at := 1; at <= len(points); at++ {
					for _, boots := range []bool{false, true} {
						s.run(w, at, boots)
					}
				}
			})
		})
	}
}

const mostSteps = 200 // a run with more steps counts as endless

// run executes the scenario on a new machine and group, and returns the points
// that it passed.
func (s *scenario) run(base *world, at int, boots bool) (points []string) {
	base.Helper()
	name := fmt.Sprintf("crash at %d, boot %t", at, boots)
	original := base.client.KV
	defer func() { base.client.KV = original }()
	group, err := slots.NewGroup(base.client, "test/"+rand.Text(), "web")
	if err != nil {
		base.Fatal(err)
	}
	w := &world{T: base.T, client: base.client, group: group, now: noon, machine: &simulated{wanted: []string{"a new kernel"}}}
	if s.prepare != nil {
		s.prepare(w)
	}
	w.restart()
	defer w.kill()

	ctx, cancel := context.WithCancel(base.Context())
	defer cancel()
	c := &crashing{KV: original, at: at, end: cancel}
	base.client.KV = c
	pending := false // the machine is about to go down
	w.machine.did = func(call string) {
		if len(w.machine.wanted) == 0 && call == "reboot" && !w.machine.down {
			base.Errorf("%s: the agent rebooted the machine without a request", name)
		}
		// logind has accepted the request, even if the agent got no answer.
		pending = pending || call == "reboot" && (w.machine.refuse == nil || w.machine.down)
		c.pass(call)
	}
	requested := 0                // reboots by the agent
	boot := func(accident bool) { // the machine is back, and the request is gone
		w.boot()
		pending = false
		if !accident {
			requested++
		}
		w.machine.refuse, w.machine.down = nil, false
	}
	crashed := false
	for step := 0; step < mostSteps; step++ {
		if s.perturb != nil {
			s.perturb(w, step)
		}
		_, err := w.agent.Step(ctx, w.now)
		_ = w.agent.report(ctx, w.now)
		w.now = w.now.Add(time.Second)
		switch {
		case ctx.Err() != nil && !crashed: // the agent has crashed, and the next one continues
			crashed = true
			ctx = base.Context()
			base.client.KV = original
			switch {
			case boots:
				boot(!pending)
			case pending:
				w.machine.down = true // it has not shut down yet
				w.restart()
			default:
				w.restart()
			}
		case err != nil:
			base.Fatalf("%s: a step of %s failed: %v", name, w.agent.State(), err)
		case w.agent.State() == Gone, w.agent.State() == Asked && w.machine.down:
			boot(false)
		case w.agent.State() == Idle && len(w.machine.wanted) == 0:
			w.checkEnd(c, name, crashed, boots)
			if requested > 1 || s.reboots && w.machine.boot == 0 {
				base.Errorf("%s: the agent has rebooted the machine %d times: %s", name, requested, strings.Join(w.machine.calls, ", "))
			}
			return c.points
		}
	}
	base.Fatalf("%s: the agent is still %s after %d steps", name, w.agent.State(), mostSteps)
	return nil
}

// checkEnd checks the machine and its group at the end of a run.
func (w *world) checkEnd(c *crashing, name string, crashed, boots bool) {
	w.Helper()
	state, err := w.group.State(w.Context())
	if err != nil || len(state.Holders) != 0 || state.Waiting != 0 && !boots {
		w.Errorf("%s: the run left a slot or a queue entry: %+v, %v", name, state, err)
	}
	// If the hooks before a reboot have run, the hooks after it must run too.
	if w.machine.isDrained() {
		w.Errorf("%s: the machine was left drained: %s", name, strings.Join(w.machine.calls, ", "))
	}
	if c.at > 0 && !crashed {
		w.Errorf("%s: the agent did not crash", name)
	}
}
