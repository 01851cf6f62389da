package leader

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/retry"
	"github.com/coordd/coordd/recipes/services"
)

// Why a turn ends without a failure.
var (
	errStopping  = errors.New("lock-leader@ was stopped")
	errWithdrawn = errors.New("withdrawn for a reboot or an update")
)

// Candidate runs a unit while this machine leads its election. In each session, it takes one turn after the other:
//
//	enroll ──► standby ──► leading ──► stop the unit ──► resign ──► back off after a failure, or wait while withdrawn
type Candidate struct {
	unit.Holder
	MachineID string
	Check     []string      // program and arguments that must exit with 0 on the leader; empty: none
	Deadline  time.Duration // for a start that waits for other units, and for the first check that passes

	// Run owns these.
	backOff     time.Duration
	lastFailure error         // not nil until the back-off for it has passed
	nextTurn    time.Time     // the end of that back-off
	crashPeriod time.Duration // if the last turn has ended with a crash loop

	// controlling is held by whoever starts or stops units: the leader for its whole term, and else the surveyor.
	controlling   sync.Mutex
	reportChanged chan struct{} // wakes the surveyor; holds one signal

	// updating is held during a withdrawal for an update, which goes on if its caller leaves.
	updating sync.Mutex

	// enrolling is held while the machine becomes ready or withdraws, so that one of the two comes first.
	enrolling sync.Mutex
	mu        sync.Mutex // guards the rest
	status    standby.Status
	store     *store                  // nil between two sessions
	endTurn   context.CancelCauseFunc // nil between two turns
	withdrawn withdrawals
	refusal   refusal
	record    trackRecord
	usual     string // see [standby.Status]
	parts     []string
	report    services.Report
}

// store is the connection of one session.
type store struct {
	*services.Candidacy
	client  *clientv3.Client
	session *recipes.Session
	// isAbandoned lets the lease run out, so that a shutdown has time to remove what the stop has left. Run owns it.
	isAbandoned bool

	publishing sync.Mutex      // held during a write of the report; guards published
	published  services.Report // zero if the report in the store is unknown
}

// Run takes part in the election until ctx ends, through outages. It returns when the unit has no process.
func (c *Candidate) Run(ctx context.Context) error {
	release, err := c.Claim(ctx, unit.LeaderTemplate)
	if err != nil {
		return err
	}
	defer release()
	if err := c.CheckFit(ctx, unit.LeaderTemplate); errors.Is(err, unit.ErrUnfit) {
		c.reject(ctx, err)
		return err
	} else if err != nil {
		return err
	}

	c.mark()
	defer c.mark() // whoever disables the holder has made /etc writable

	listener, err := c.Dir.Listen(c.Unit.Name)
	if err != nil {
		return err
	}
	serving, stopServing := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer stopServing()
	c.setStatus(standby.Connecting, "connecting to the store")
	running.Go(func() { standby.Serve(serving, listener, c) })
	c.Ready()
	return c.takePart(ctx)
}

// mark keeps the service gated if this machine leaves the election. A read-only /etc must not keep it from taking part.
func (c *Candidate) mark() {
	if err := c.Mark(); err != nil {
		c.Report(fmt.Sprintf("Warning: %s loses its gate if this machine leaves the election: %v", c.Unit.Name, err))
	}
}

// reject stops a service that is unfit for the election, and tells the store why. A name that is misspelled leaves no trace.
func (c *Candidate) reject(ctx context.Context, why error) {
	s, err := c.Read(ctx)
	if err != nil || !s.Load.IsLoaded() || s.ID != c.Unit.Name {
		return
	}
	_ = c.BeginStop(ctx) // a unit may refuse that, and why says so
	c.changeReport(func(r *services.Report) { r.Hazard = reportText(why.Error()) })
	c.leaveReport(why.Error())
}

// takePart opens one session after the other.
func (c *Candidate) takePart(ctx context.Context) error {
	if !c.takeOver(ctx) {
		return nil
	}
	defer c.quit()
	c.reportChanged = make(chan struct{}, 1)
	surveying, stopSurveying := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer stopSurveying()
	running.Go(func() { (&surveyor{Candidate: c}).run(surveying) })
	for {
		err := c.withStore(ctx, func(s *store) error { return c.takeTurns(ctx, s) })
		switch {
		case errors.Is(err, unit.ErrUnfit):
			return err
		case ctx.Err() != nil:
			return nil
		}
		c.setStatus(standby.Connecting, "%s", c.OutageText(err))
		retry.Sleep(ctx, unit.OutagePause)
	}
}

func (c *Candidate) withStore(ctx context.Context, f func(*store) error) error {
	return c.InSession(ctx, func(client *clientv3.Client, session *recipes.Session) error {
		s := &store{Candidacy: services.NewCandidacy(session, c.Name, c.MachineID), client: client, session: session}
		err := f(s)
		if s.isAbandoned {
			session.Detach()
			return errors.Join(err, c.ForgetLease())
		}
		return err
	})
}

// takeOver ends what runs without this process: the term of one that has crashed, or a service from before lock-leader@.
func (c *Candidate) takeOver(ctx context.Context) bool {
	if s, err := c.ReadSet(ctx); err == nil && !s.IsDown() {
		c.setStatus(standby.Connecting, "stopping %s, which runs without the leadership", c.Unit.Name)
	}
	return c.StopGuard(ctx) == nil && (c.Stop(ctx) == nil || c.Fence(ctx) == nil)
}

// takeTurns ends with the session or with ctx.
func (c *Candidate) takeTurns(ctx context.Context, s *store) error {
	c.setStore(s)
	defer c.setStore(nil)
	inSession, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	defer context.AfterFunc(ctx, func() { cancel(errStopping) })()
	defer context.AfterFunc(s.session.Context(), func() { cancel(context.Cause(s.session.Context())) })()
	var err error
	for err == nil && c.awaitTurn(inSession) {
		err = c.takeTurn(inSession, s)
	}
	if err != nil {
		return err
	}
	return context.Cause(inSession)
}

// awaitTurn waits until the back-off and all withdrawals have ended. It returns false if ctx ends first.
func (c *Candidate) awaitTurn(ctx context.Context) bool {
	const interval = 100 * time.Millisecond
	if c.lastFailure != nil && ctx.Err() == nil {
		c.setStatus(standby.BackingOff, "backing off until %s: %v", unit.ClockTime(c.nextTurn), c.lastFailure)
		if !retry.Sleep(ctx, time.Until(c.nextTurn)) {
			return false
		}
		c.lastFailure = nil
		c.ResetAllFailed(ctx)
	}
	return ctx.Err() == nil && retry.Until(ctx, interval, func() bool {
		if !c.isWithdrawn() {
			return true
		}
		c.setStatus(standby.Withdrawn, "%v", errWithdrawn)
		return false
	})
}

// takeTurn campaigns once, and leads if it wins. An error ends the session.
func (c *Candidate) takeTurn(inSession context.Context, s *store) error {
	ctx, end := context.WithCancelCause(inSession)
	defer end(nil)
	if isEnrolled, err := c.enroll(ctx, s, end); !isEnrolled {
		return err
	}
	defer c.setTurn(nil)
	c.republish(ctx, s) // before the campaign, so that no leader is without a report
	leadership, err := c.campaign(ctx, s)
	switch {
	case err == nil:
		return c.lead(inSession, ctx, s, leadership)
	case ctx.Err() != nil, errors.Is(err, recipes.ErrKeyDeleted): // the last: a move has sent it to the end of the queue
		return nil
	}
	return err
}

// campaign shows who leads, until this machine does. It may use the reserve: a full store must not end a service.
func (c *Candidate) campaign(ctx context.Context, s *store) (*recipes.Leadership, error) {
	watching, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { c.showLeader(watching, s) })
	host, _ := os.Hostname() // only for display: it may be empty
	return recipes.NewElection(s.session, c.Name, &recipes.ElectionOptions{Reason: c.Unit.Name}).Campaign(coordv1.WithReserve(ctx), host)
}

// quit removes a disabled candidate from the store, unless it has left something behind. Any other one is expected back, so it
// stays, and counts as down.
func (c *Candidate) quit() {
	ctx, cancel := context.WithTimeout(context.Background(), unit.StoreTimeout)
	defer cancel()
	self, _ := c.ReadOf(ctx, unit.LeaderTemplate+"@"+c.Unit.Name) // without an answer, it only counts as down
	switch {
	case self.Load.IsMasked():
		c.changeReport(func(r *services.Report) { r.IsMasked = true })
		c.leaveReport("lock-leader@ is masked")
	case c.FailedCleanup() != "":
		c.leaveReport(errStopping.Error())
	case c.IsDisabled(ctx, unit.LeaderTemplate):
		if err := c.withStore(ctx, func(s *store) error { return s.Retire(ctx) }); err != nil {
			c.Report(fmt.Sprintf("the store may still have this candidate (%v); to remove it: locksmithctl service forget %s HOST", err, input.ShellWord(c.Name)))
		}
	}
}

// leaveReport writes the last report and note of a holder that ends.
func (c *Candidate) leaveReport(note string) {
	ctx, cancel := context.WithTimeout(context.Background(), unit.StoreTimeout)
	defer cancel()
	err := c.withStore(ctx, func(s *store) error {
		if err := s.Leave(ctx, reportText(note)); err != nil {
			return err
		}
		return s.SetReport(ctx, c.currentReport())
	})
	if err != nil {
		c.Report("cannot tell the store why this candidate ends: " + c.Explain(err))
	}
}
