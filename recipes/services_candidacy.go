package recipes

import (
	"context"
	"errors"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Candidacy keeps the record of one machine in a [Service]. The machine also campaigns in the [Election] of that name, with
// the same session. A Candidacy holds no state and is safe for concurrent use.
type Candidacy struct {
	object
	self ServiceCandidate
}

// NewCandidacy returns the candidacy of this host. The machine ID tells apart hosts with one name.
func NewCandidacy(s *Session, name, machineID string) *Candidacy {
	self := ServiceCandidate{Host: s.host, MachineID: machineID, Lease: s.lease, id: keys.Escape(s.host) + "/" + keys.Escape(machineID)}
	return &Candidacy{newObject(s, electionKind, DefaultElectionPrefix, name, "", nil), self}
}

// ErrLastCandidate says that other machines have enrolled for a service, but none of them is ready.
var ErrLastCandidate = errors.New("recipes: no other candidate is ready")

// Others returns the candidates of a service besides this machine.
func (c *Candidacy) Others(s *Service) []ServiceCandidate {
	return slices.DeleteFunc(slices.Clone(s.Candidates), func(other ServiceCandidate) bool { return other.id == c.self.id })
}

// Enroll records the machine as ready, for as long as the session lasts. It forgets an earlier installation of this host.
func (c *Candidacy) Enroll(ctx context.Context) error {
	return c.change(coordv1.WithReserve(ctx), "enroll in", func(s *Service, stored *ServiceCandidate) (txn.Txn, error) {
		self := c.self
		self.Report = stored.Report
		t := txn.Txn{Then: []clientv3.Op{c.record(self), c.session.put(c.readyKey(), "")}}
		for _, other := range c.Others(s) {
			if other.Host == c.self.Host && !other.IsReady {
				t.If, t.Then = append(t.If, txn.Unchanged(other.enrolled)), append(t.Then, clientv3.OpDelete(string(other.enrolled.Key)))
			}
		}
		return t, nil
	})
}

// SetRunning records since when the service runs on this leader.
func (c *Candidacy) SetRunning(ctx context.Context, since time.Time) error {
	return c.change(coordv1.WithReserve(ctx), "report to", func(_ *Service, stored *ServiceCandidate) (txn.Txn, error) {
		stored.RunningSince = since.UTC()
		return txn.Txn{Then: []clientv3.Op{c.record(*stored)}}, nil
	})
}

// SetReport replaces the report of this machine. The report outlasts the session.
func (c *Candidacy) SetReport(ctx context.Context, report ServiceReport) error {
	return c.change(coordv1.WithReserve(ctx), "report to", func(_ *Service, stored *ServiceCandidate) (txn.Txn, error) {
		stored.Report = report
		return txn.Txn{Then: []clientv3.Op{c.record(*stored)}}, nil
	})
}

// Leave records that the machine is not ready, and why. The note is cut to MaxReasonBytes.
func (c *Candidacy) Leave(ctx context.Context, note string) error {
	return c.change(coordv1.WithReserve(ctx), "leave", func(_ *Service, stored *ServiceCandidate) (txn.Txn, error) {
		return txn.Txn{Then: c.leaving(stored, note)}, nil
	})
}

// Withdraw is Leave, but only while another candidate is ready: of two that withdraw at once, one gets ErrLastCandidate.
func (c *Candidacy) Withdraw(ctx context.Context, note string) error {
	return c.change(coordv1.WithReserve(ctx), "withdraw from", func(s *Service, stored *ServiceCandidate) (txn.Txn, error) {
		if !stored.IsReady && stored.Note == note { // an earlier try did it; its reply was lost
			return txn.Txn{}, nil
		}
		for _, other := range c.Others(s) {
			if other.IsReady {
				return txn.Txn{If: []clientv3.Cmp{txn.Unchanged(other.ready)}, Then: c.leaving(stored, note)}, nil
			}
		}
		return txn.Txn{}, ErrLastCandidate
	})
}

// Retire removes the machine from the candidates.
func (c *Candidacy) Retire(ctx context.Context) error {
	return c.change(ctx, "retire from", func(*Service, *ServiceCandidate) (txn.Txn, error) {
		return txn.Txn{Then: []clientv3.Op{clientv3.OpDelete(c.enrolledKey()), clientv3.OpDelete(c.readyKey())}}, nil
	})
}

func (c *Candidacy) enrolledKey() string { return c.path + keys.EnrolledDir + c.self.id }
func (c *Candidacy) readyKey() string    { return c.path + keys.ReadyDir + c.self.id }

func (c *Candidacy) record(self ServiceCandidate) clientv3.Op {
	self.IsReady = false // only the key with the lease says that
	return clientv3.OpPut(c.enrolledKey(), keys.JSON(self))
}

func (c *Candidacy) leaving(stored *ServiceCandidate, note string) []clientv3.Op {
	stored.Note = note[:min(len(note), MaxReasonBytes)]
	return []clientv3.Op{c.record(*stored), clientv3.OpDelete(c.readyKey())}
}

// change reads the service and commits what decide returns, until that succeeds. Each transaction compares the machine's own
// record, so a late copy of it changes nothing.
func (c *Candidacy) change(ctx context.Context, verb string, decide func(*Service, *ServiceCandidate) (txn.Txn, error)) error {
	return c.do(ctx, verb, func(ctx context.Context) error {
		for {
			s, err := readService(ctx, c.session.read, c.path)
			if err != nil {
				return err
			}
			stored := c.self
			if at := slices.IndexFunc(s.Candidates, func(m ServiceCandidate) bool { return m.id == c.self.id }); at >= 0 {
				stored = s.Candidates[at]
			}
			own := txn.ModifiedAt(c.enrolledKey(), stored.enrolled.GetModRevision())
			t, err := decide(&s, &stored)
			if err != nil {
				return err
			}
			if applied, err := c.session.applyHedged(ctx, append(t.If, own), t.Then...); applied || err != nil {
				return err
			}
		}
	})
}
