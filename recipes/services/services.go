// Package services keeps the records of elected systemd services, for lock-leader@.service and the tools that show it.
//
// A service is an election that remembers its candidates, so that a machine that is down, and a service without a leader, show
// up as such.
//
// This package is not meant for users, and may change in any release.
package services

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/export"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/scan"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Service is the state of an election whose candidates have enrolled, as lock-leader@.service does. See [Candidacy].
type Service struct {
	Name       string          `json:"name"`
	Leader     *recipes.Place  `json:"leader"`  // nil: there is none
	Waiting    []recipes.Place `json:"waiting"` // in the order of their turns
	Candidates []Candidate     `json:"candidates"`
}

// Candidate is a machine that has enrolled for a service.
type Candidate struct {
	Host      string `json:"host"`
	MachineID string `json:"machine_id"`
	// IsReady says that it leads or would lead at once, and has not begun to stop. Otherwise it is down, or Note says why.
	IsReady bool             `json:"ready"`
	Lease   clientv3.LeaseID `json:"lease,omitempty"` // of its last session
	// RunningSince is when it has last found the service running as the leader, by its own clock. It is zero before that.
	RunningSince time.Time `json:"running_since,omitzero"`
	Note         string    `json:"note,omitempty"`
	Report       Report    `json:"report,omitzero"`

	id              string
	enrolled, ready *mvccpb.KeyValue
}

// Report is what a candidate has found on its machine. The texts are other people's, and empty if nothing is wrong.
type Report struct {
	Unit     string `json:"unit,omitempty"`   // of systemd, such as scheduler.service
	IsMasked bool   `json:"masked,omitempty"` // an operator keeps the machine out of the election
	// Failure says why the service does not work on this machine, or did not at the last try. It lasts until any machine runs it.
	Failure string `json:"failure,omitempty"`
	// IsStable says of a leader that the service has run for a minute, and has not crashed in the last one.
	IsStable bool `json:"stable,omitempty"`
	// Unsteady names the units of a leader's service that were in the state failed in the last minute, or that systemd has restarted,
	// even after a success. Spaces separate them, and a template stands for its instances.
	Unsteady string `json:"unsteady,omitempty"`
	// FailedParts names the parts that have failed on a leader whose service goes on.
	FailedParts string `json:"failed_parts,omitempty"`
	// FailedCleanup says what a stop may have left on the machine, such as a mount or an address.
	FailedCleanup string `json:"failed_cleanup,omitempty"`
	// Hazard says what the election cannot keep to one machine, and how to change that.
	Hazard string `json:"hazard,omitempty"`
	// Conflict names the settings with which the service behaves otherwise than without the election, and how to change that.
	Conflict string `json:"conflict,omitempty"`
	// LacksInstance says that the unit only stands for the instances of a template, and starts none on this machine.
	LacksInstance bool `json:"lacks_instance,omitempty"`
	// Refusal says why the machine has last kept the leadership instead of handing over. RefusedAt is by its own clock.
	Refusal   string    `json:"refusal,omitempty"`
	RefusedAt time.Time `json:"refused_at,omitzero"`
}

// WhyNotReady returns the note of a candidate that is not ready or, without one, the likely causes. The note is other people's text.
func (c Candidate) WhyNotReady() string {
	return cmp.Or(c.Note, "down, cut off, or lock-leader@ is stopped")
}

// Leading returns the candidate that leads, or nil. A leader that has not enrolled is no candidate.
func (s *Service) Leading() *Candidate {
	at := slices.IndexFunc(s.Candidates, func(c Candidate) bool { return s.Leader != nil && c.Lease == s.Leader.Lease })
	if at < 0 {
		return nil
	}
	return &s.Candidates[at]
}

// WaitingForEtcd returns the candidate that has won among the candidates, and leads once etcd's clients have no older key
// below <name>/. It is one of Waiting. If there is none, it returns nil.
func (s *Service) WaitingForEtcd() *recipes.Place {
	for i, p := range s.Waiting {
		if _, dir, _, _ := keys.Split(p.Key); dir == keys.HoldersDir && p.State == recipes.Waiting {
			return &s.Waiting[i]
		}
	}
	return nil
}

// IsDown reports whether the service works on no machine: nobody leads, or the leader reports a failure. An ordinary start does
// not count.
func (s *Service) IsDown() bool {
	if leading := s.Leading(); leading != nil {
		return leading.Report.Failure != "" && (leading.RunningSince.IsZero() || !leading.IsReady)
	}
	return s.Leader == nil
}

// List returns all services below recipes.DefaultElectionPrefix, sorted by name and at one revision. It returns
// those that the user may read.
func List(ctx context.Context, kv clientv3.KV) (all []Service, err error) {
	kvs, _, err := scan.New(ctx, kv).KeysBelow(ctx, recipes.DefaultElectionPrefix)
	if err != nil {
		return nil, err
	}

	for path, kvs := range scan.Directories(recipes.DefaultElectionPrefix+"/", kvs) {
		if s := serviceOf(path, kvs); len(s.Candidates) > 0 {
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b Service) int { return cmp.Compare(a.Name, b.Name) })
	return all, nil
}

// Read returns one service, linearizably. An unknown one has no candidates.
func Read(ctx context.Context, kv clientv3.KV, name string) (Service, error) {
	path, err := keys.Path(recipes.DefaultElectionPrefix, name)
	if err != nil {
		return Service{}, err
	}
	return readService(ctx, txn.NewReads(kv).Read, path)
}

func readService(ctx context.Context, read txn.Reader, path string) (Service, error) {
	resp, err := read(ctx, clientv3.OpGet(path+keys.HoldersDir, clientv3.WithRange(clientv3.GetPrefixRangeEnd(path+keys.ReadyDir))))
	if err != nil {
		return Service{}, fmt.Errorf("recipes: read the service %s: %w", keys.Name(path), err)
	}
	return serviceOf(path, resp.Responses[0].GetResponseRange().GetKvs()), nil
}

// serviceOf makes a service from the sorted keys below its path.
func serviceOf(path string, kvs []*mvccpb.KeyValue) Service {
	s := Service{Name: keys.Name(path), Waiting: []recipes.Place{}, Candidates: []Candidate{}}
	for _, p := range export.Places(places.Build(kvs, nil)) {
		if p.State == recipes.Holding {
			s.Leader = &p
		} else {
			s.Waiting = append(s.Waiting, p)
		}
	}

	ready := map[string]*mvccpb.KeyValue{}
	for _, kv := range slices.Backward(kvs) { // the ready keys sort last
		if id, ok := strings.CutPrefix(string(kv.Key), path+keys.ReadyDir); ok {
			ready[id] = kv
		}
		if id, ok := strings.CutPrefix(string(kv.Key), path+keys.EnrolledDir); ok {
			var c Candidate
			_ = json.Unmarshal(kv.Value, &c) // a damaged record still counts, and can be forgotten
			c.Host = cmp.Or(c.Host, id)
			c.id, c.enrolled, c.ready, c.IsReady = id, kv, ready[id], ready[id] != nil
			s.Candidates = append(s.Candidates, c)
		}
	}
	slices.Reverse(s.Candidates)
	return s
}

// ErrCandidateIsReady is the error of [Forget] for a machine that takes part in the election.
var ErrCandidateIsReady = errors.New("recipes: the candidate is ready")

// Forget removes a candidate, as [Read] has returned it. A service ends with its last candidate. A machine that
// still runs enrolls again when it is ready.
func Forget(ctx context.Context, kv clientv3.KV, c Candidate) error {
	if c.enrolled == nil {
		return errors.New("recipes: the candidate was not read from the store")
	}
	if c.IsReady {
		return ErrCandidateIsReady
	}
	key := string(c.enrolled.Key)
	resp, _, err := txn.Hedged(kv)(ctx, txn.Txn{
		If: []clientv3.Cmp{txn.Unchanged(c.enrolled)}, Then: []clientv3.Op{clientv3.OpDelete(key)}, Else: []clientv3.Op{clientv3.OpGet(key)},
	})
	if err != nil {
		return fmt.Errorf("recipes: forget %s: %w", key, err)
	}
	if !resp.Succeeded && txn.Key(resp, 0) != nil {
		return fmt.Errorf("recipes: forget %s: the candidate has just changed", key)
	}
	return nil
}
