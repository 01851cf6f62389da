package services

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Candidacy keeps the record of one machine in a [Service]. The machine also campaigns in the election of that name, with
// the same session. A Candidacy holds no state and is safe for concurrent use.
type Candidacy struct {
	session *recipes.Session
	path    string
	err     error // of an invalid name; every call returns it
	self    Candidate
}

// NewCandidacy returns the candidacy of this host. The machine ID tells apart hosts with one name.
func NewCandidacy(s *recipes.Session, name, machineID string) *Candidacy {
	path, err := keys.Path(recipes.DefaultElectionPrefix, name)
	self := Candidate{Host: s.Host(), MachineID: machineID, Lease: s.Lease(), id: keys.Escape(s.Host()) + "/" + keys.Escape(machineID)}
	return &Candidacy{session: s, path: path, err: err, self: self}
}

// ErrLastCandidate says that other machines have enrolled for a service, but none of them is ready.
var ErrLastCandidate = errors.New("recipes: no other candidate is ready")

// Others returns the candidates of a service besides this machine.
func (c *Candidacy) Others(s *Service) []Candidate {
	return slices.DeleteFunc(slices.Clone(s.Candidates), func(other Candidate) bool { return other.id == c.self.id })
}

// Enroll records the machine as ready, for as long as the session lasts. It forgets an earlier installation of this host.
func (c *Candidacy) Enroll(ctx context.Context) error {
	return c.change(coordv1.WithReserve(ctx), "enroll in", func(s *Service, stored *Candidate) (txn.Txn, error) {
		self := c.self
		self.Report = stored.Report
		t := txn.Txn{Then: []clientv3.Op{c.record(self), clientv3.OpPut(c.readyKey(), "", clientv3.WithLease(c.session.Lease()))}}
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
	return c.change(coordv1.WithReserve(ctx), "report to", func(_ *Service, stored *Candidate) (txn.Txn, error) {
		stored.RunningSince = since.UTC()
		return txn.Txn{Then: []clientv3.Op{c.record(*stored)}}, nil
	})
}

// SetReport replaces the report of this machine. The report outlasts the session.
func (c *Candidacy) SetReport(ctx context.Context, report Report) error {
	return c.change(coordv1.WithReserve(ctx), "report to", func(_ *Service, stored *Candidate) (txn.Txn, error) {
		stored.Report = report
		return txn.Txn{Then: []clientv3.Op{c.record(*stored)}}, nil
	})
}

// Leave records that the machine is not ready, and why. The note is cut to recipes.MaxReasonBytes.
func (c *Candidacy) Leave(ctx context.Context, note string) error {
	return c.change(coordv1.WithReserve(ctx), "leave", func(_ *Service, stored *Candidate) (txn.Txn, error) {
		return txn.Txn{Then: c.leaving(stored, note)}, nil
	})
}

// Withdraw is Leave, but only while another candidate is ready: of two that withdraw at once, one gets ErrLastCandidate.
func (c *Candidacy) Withdraw(ctx context.Context, note string) error {
	return c.change(coordv1.WithReserve(ctx), "withdraw from", func(s *Service, stored *Candidate) (txn.Txn, error) {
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
	return c.change(ctx, "retire from", func(*Service, *Candidate) (txn.Txn, error) {
		return txn.Txn{Then: []clientv3.Op{clientv3.OpDelete(c.enrolledKey()), clientv3.OpDelete(c.readyKey())}}, nil
	})
}

func (c *Candidacy) enrolledKey() string { return c.path + keys.EnrolledDir + c.self.id }
func (c *Candidacy) readyKey() string    { return c.path + keys.ReadyDir + c.self.id }

func (c *Candidacy) record(self Candidate) clientv3.Op {
	self.IsReady = false // only the key with the lease says that
	return clientv3.OpPut(c.enrolledKey(), keys.JSON(self))
}

func (c *Candidacy) leaving(stored *Candidate, note string) []clientv3.Op {
	stored.Note = note[:min(len(note), recipes.MaxReasonBytes)]
	return []clientv3.Op{c.record(*stored), clientv3.OpDelete(c.readyKey())}
}

// decision returns the transaction that changes a service. stored is this machine's record in it.
type decision func(s *Service, stored *Candidate) (txn.Txn, error)

// change commits a decision, unless the session ends first. verb names it in errors.
func (c *Candidacy) change(ctx context.Context, verb string, decide decision) error {
	if c.err != nil {
		return c.err
	}

	err := errors.Join(c.session.Valid(), ctx.Err())
	ctx, stop := contexts.Merge(ctx, c.session.Context())
	defer stop()
	for applied := false; err == nil && !applied; {
		applied, err = c.tryChange(ctx, decide)
	}
	if err != nil {
		return fmt.Errorf("recipes: %s election %s: %w", verb, c.path, err)
	}
	return nil
}

// tryChange reads the service and commits a decision. It reports false if the service has changed in between.
func (c *Candidacy) tryChange(ctx context.Context, decide decision) (applied bool, err error) {
	read := func(ctx context.Context, reads ...clientv3.Op) (*clientv3.TxnResponse, error) {
		return c.session.Commit(ctx, nil, reads...)
	}
	s, err := readService(ctx, read, c.path)
	if err != nil {
		return false, err
	}

	stored := c.self
	if at := slices.IndexFunc(s.Candidates, func(m Candidate) bool { return m.id == c.self.id }); at >= 0 {
		stored = s.Candidates[at]
	}
	t, err := decide(&s, &stored)
	if err != nil {
		return false, err
	}

	// The transaction compares the machine's own record, so a late copy of it changes nothing.
	own := txn.ModifiedAt(c.enrolledKey(), stored.enrolled.GetModRevision())
	resp, err := c.session.Commit(ctx, append(t.If, own), t.Then...)
	if err != nil {
		return false, err
	}
	return resp.Succeeded, nil
}
