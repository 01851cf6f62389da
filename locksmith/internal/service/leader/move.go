package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/services"
)

// Move moves a service to another machine on purpose.
type Move struct {
	Store  *clientv3.Client
	Name   string
	To     string // a host; "": the first standby
	Reason string
	Report func(line string) // gets the progress
}

// ErrLeadsAlready says that the service runs where it should.
var ErrLeadsAlready = errors.New("it leads already")

var errNoStandby = errors.New("there is no ready standby")

// Target returns the index in s.Waiting of the standby that is to lead.
func (m *Move) Target(s *services.Service) (int, error) {
	switch {
	case s.Leader == nil:
		return 0, errors.New(DescribeLeader(s))
	case m.To != "" && machine.SameHost(s.Leader.Holder.Host, m.To):
		return 0, ErrLeadsAlready
	}
	at := slices.IndexFunc(s.Waiting, func(p recipes.Place) bool { return m.To == "" || machine.SameHost(p.Holder.Host, m.To) })
	switch {
	case at >= 0:
		return at, checkSuccessor(s, s.Waiting[at])
	case m.To != "":
		return 0, fmt.Errorf("%s is no ready standby", line.Printable(m.To))
	}
	return 0, errNoStandby
}

// checkSuccessor refuses a standby with a failed cleanup, which could not hand the service back, and one that would run nothing.
func checkSuccessor(s *services.Service, standby recipes.Place) error {
	for _, c := range s.Candidates {
		switch {
		case c.Lease != standby.Lease:
		case c.Report.LacksInstance:
			return fmt.Errorf("%s would run nothing: %s", line.Printable(c.Host), line.Printable(c.Report.Hazard))
		case c.Report.FailedCleanup != "":
			return fmt.Errorf("%s needs a cleanup first: %s", line.Printable(c.Host), line.Printable(c.Report.FailedCleanup))
		}
	}
	return nil
}

// Run asks the leader of s to hand over, and returns the service when it runs on the standby at an index of s.Waiting.
func (m *Move) Run(ctx context.Context, s services.Service, target int) (services.Service, error) {
	from, to := *s.Leader, s.Waiting[target]
	lastRefusal := leaderReport(&s).RefusedAt
	if err := m.ask(ctx, from, s.Waiting[:target]); err != nil {
		return s, err
	}
	m.Report(fmt.Sprintf("Waiting until %s has stopped %s, and %s runs it.", line.Printable(from.Holder.Host), m.Name, line.Printable(to.Holder.Host)))
	var outcome error
	if !unit.Poll(ctx, func() bool {
		now, err := services.Read(ctx, m.Store, m.Name)
		if err != nil {
			return false
		}
		s = now
		if report := leaderReport(&s); s.Leader != nil && s.Leader.Key == from.Key && !report.RefusedAt.Equal(lastRefusal) {
			outcome = fmt.Errorf("%s keeps the service: %s", line.Printable(from.Holder.Host), line.Printable(report.Refusal))
			return true
		}
		at := slices.IndexFunc(s.Candidates, func(c services.Candidate) bool { return c.Lease == to.Lease })
		if at >= 0 && !s.Candidates[at].IsReady {
			outcome = fmt.Errorf("%s has not taken over: %s", line.Printable(to.Holder.Host), WhyNotReady(s.Candidates[at]))
		} else if isRunning(&s) && s.Leader.Key != from.Key && s.Leader.Lease != to.Lease {
			outcome = fmt.Errorf("%s has not taken over: %s", line.Printable(to.Holder.Host), DescribeLeader(&s))
		}
		return outcome != nil || isRunning(&s) && s.Leader.Lease == to.Lease
	}) {
		return s, ctx.Err()
	}
	return s, outcome
}

func leaderReport(s *services.Service) services.Report {
	if leading := s.Leading(); leading != nil {
		return leading.Report
	}
	return services.Report{}
}

// ask sends the standbys that are ahead to the end of the queue, and asks the leader.
func (m *Move) ask(ctx context.Context, leader recipes.Place, ahead []recipes.Place) error {
	session, err := recipes.NewSession(ctx, m.Store, nil)
	if err != nil {
		return err
	}
	defer session.Close() // its lease holds nothing
	if err := requeue(ctx, session, ahead, m.Reason); err != nil {
		return err
	}
	return session.AskToRelease(ctx, leader, m.Reason)
}

// requeue sends standbys to the end of the queue. It never removes a leader: a standby that has won meanwhile has another key.
// So they must be from a service with a leader. Otherwise one of them may wait for etcd's clients, and keeps its key when it leads.
func requeue(ctx context.Context, session *recipes.Session, standbys []recipes.Place, reason string) error {
	for _, p := range standbys {
		if err := session.Break(ctx, p, reason); err != nil && !errors.Is(err, recipes.ErrKeyDeleted) {
			return err
		}
	}
	return nil
}
