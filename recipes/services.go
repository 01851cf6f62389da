package recipes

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

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Service is the state of an election whose candidates have enrolled, as lock-leader@.service does. See [Candidacy].
type Service struct {
	Name       string             `json:"name"`
	Leader     *Place             `json:"leader"`  // nil: there is none
	Waiting    []Place            `json:"waiting"` // in the order of their turns
	Candidates []ServiceCandidate `json:"candidates"`
}

// ServiceCandidate is a machine that has enrolled for a service.
type ServiceCandidate struct {
	Host      string `json:"host"`
	MachineID string `json:"machine_id"`
	// IsReady says that it leads or would lead at once, and has not begun to stop. Otherwise it is down, or Note says why.
	IsReady bool             `json:"ready"`
	Lease   clientv3.LeaseID `json:"lease,omitempty"` // of its last session
	// RunningSince is when it has last found the service running as the leader, by its own clock. It is zero before that.
	RunningSince time.Time     `json:"running_since,omitzero"`
	Note         string        `json:"note,omitempty"`
	Report       ServiceReport `json:"report,omitzero"`

	id              string
	enrolled, ready *mvccpb.KeyValue
}

// ServiceReport is what a candidate has found on its machine. The texts are other people's, and empty if nothing is wrong.
type ServiceReport struct {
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
func (c ServiceCandidate) WhyNotReady() string {
	return cmp.Or(c.Note, "down, cut off, or lock-leader@ is stopped")
}

// Leading returns the candidate that leads, or nil. A leader that has not enrolled is no candidate.
func (s *Service) Leading() *ServiceCandidate {
	at := slices.IndexFunc(s.Candidates, func(c ServiceCandidate) bool { return s.Leader != nil && c.Lease == s.Leader.Lease })
	if at < 0 {
		return nil
	}
	return &s.Candidates[at]
}

// WaitingForEtcd returns the candidate that has won among the candidates, and leads once etcd's clients have no older key
// below <name>/. It is one of Waiting. If there is none, it returns nil.
func (s *Service) WaitingForEtcd() *Place {
	for i, p := range s.Waiting {
		if _, dir, _, _ := keys.Split(p.Key); dir == keys.HoldersDir && p.State == Waiting {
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

// ListServices returns all services below DefaultElectionPrefix, sorted by name and at one revision. Like [List], it returns
// those that the user may read.
func ListServices(ctx context.Context, kv clientv3.KV) (all []Service, err error) {
	kvs, _, err := newLister(ctx, kv).keysBelow(ctx, DefaultElectionPrefix)
	if err != nil {
		return nil, err
	}
	for len(kvs) > 0 {
		escaped, _, _ := strings.Cut(string(kvs[0].Key[len(DefaultElectionPrefix)+1:]), "/")
		path, n := DefaultElectionPrefix+"/"+escaped, 1
		for n < len(kvs) && strings.HasPrefix(string(kvs[n].Key), path+"/") {
			n++
		}
		if s := serviceOf(path, kvs[:n]); len(s.Candidates) > 0 {
			all = append(all, s)
		}
		kvs = kvs[n:]
	}
	slices.SortFunc(all, func(a, b Service) int { return cmp.Compare(a.Name, b.Name) })
	return all, nil
}

// ReadService returns one service, linearizably. An unknown one has no candidates.
func ReadService(ctx context.Context, kv clientv3.KV, name string) (Service, error) {
	path, err := keys.Path(DefaultElectionPrefix, name)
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
	s := Service{Name: keys.Name(path), Waiting: []Place{}, Candidates: []ServiceCandidate{}}
	for _, p := range buildPlaces(kvs, nil) {
		if p.State == Holding {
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
			var c ServiceCandidate
			_ = json.Unmarshal(kv.Value, &c) // a damaged record still counts, and can be forgotten
			c.Host = cmp.Or(c.Host, id)
			c.id, c.enrolled, c.ready, c.IsReady = id, kv, ready[id], ready[id] != nil
			s.Candidates = append(s.Candidates, c)
		}
	}
	slices.Reverse(s.Candidates)
	return s
}

// ErrCandidateIsReady is the error of [ForgetCandidate] for a machine that takes part in the election.
var ErrCandidateIsReady = errors.New("recipes: the candidate is ready")

// ForgetCandidate removes a candidate, as [ReadService] has returned it. A service ends with its last candidate. A machine that
// still runs enrolls again when it is ready.
func ForgetCandidate(ctx context.Context, kv clientv3.KV, c ServiceCandidate) error {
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
