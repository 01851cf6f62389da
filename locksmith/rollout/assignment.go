package rollout

import (
	"context"
	"crypto/rand"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/retry"
)

// Assignment is what one machine knows about a rollout, at one revision.
type Assignment struct {
	Rollout Rollout `json:"rollout"`
	Target  Target  `json:"target"`

	Stage    int      `json:"-"` // the earliest that has pending machines; -1 while one holds the rollout back
	Reported Progress `json:"-"` // as the store has it; it may be of another attempt

	isWithdrawn bool  // the machine has been forgotten, and the rollout does not wait for it: see withdraw.go
	reported    int64 // mod revision of Reported, at the read
}

// Inbox reads the assignments of one machine. Only one goroutine may use it, beside that of Watch.
type Inbox struct {
	store  *Store
	group  string
	others map[string]bool // IDs of rollouts that do not include the machine; their lists are fixed
}

// Inbox returns the inbox of a machine of a group.
func (s *Store) Inbox(group string) *Inbox { return &Inbox{store: s, group: group} }

const readsPerAssignment = 7

// Read returns the machine's assignments, oldest first, and the revision of the store. It is linearizable. as returns the id and the
// host name under which a rollout lists the machine, or nil if the caller needs no news about that rollout.
func (in *Inbox) Read(ctx context.Context, as func(id string) *Target) (all []Assignment, revision int64, err error) {
	s := in.store
	l, err := s.list(ctx, s.records(in.group))
	if err != nil {
		return nil, 0, err
	}
	others := map[string]bool{}
	var asked []Assignment
	for _, r := range l.rollouts {
		if in.others[r.ID] {
			others[r.ID] = true
		} else if t := as(r.ID); t != nil {
			asked = append(asked, Assignment{Rollout: *r, Target: *t})
		}
	}
	in.others = others
	all, _, err = in.Reread(ctx, asked)
	return all, l.revision, err
}

// Reread is Read for assignments that the caller knows. It returns those that still exist.
func (in *Inbox) Reread(ctx context.Context, known []Assignment) (all []Assignment, revision int64, err error) {
	for batch := range slices.Chunk(known, maxOps/readsPerAssignment) {
		var own []Assignment
		if own, revision, err = in.complete(ctx, batch); err != nil {
			return nil, 0, err
		}
		all = append(all, own...)
	}
	return all, revision, nil
}

// complete is Reread for one transaction.
func (in *Inbox) complete(ctx context.Context, asked []Assignment) (own []Assignment, revision int64, err error) {
	s := in.store
	reads := []clientv3.Op{clientv3.OpGet(recipes.EpochKey)}
	for _, a := range asked {
		id, path := a.Rollout.ID, a.Target.path()
		reads = append(reads, clientv3.OpGet(s.recordKey(&a.Rollout)), clientv3.OpGet(s.targets(id)+path), clientv3.OpGet(s.progress(id)+path),
			s.firstPending(id), clientv3.OpGet(s.pendingKey(id, &a.Target)))
		reads = append(reads, s.readRetries(id)...)
	}
	resp, err := s.read(ctx, reads...)
	if err != nil {
		return nil, 0, err
	}
	for i := range asked {
		a := Assignment{Rollout: asked[i].Rollout, Target: Target{ID: asked[i].Target.ID, Hostname: asked[i].Target.Hostname}}
		at := 1 + i*readsPerAssignment
		r, target := s.decodeRecord(first(resp, at), epochOf(resp)), first(resp, at+1)
		if r == nil || target == nil || decode(target, &a.Target) != nil || a.Target.LeftOut != "" {
			in.others[a.Rollout.ID] = target == nil || a.Target.LeftOut != ""
			continue
		}
		if a.Target.Stage != asked[i].Target.Stage { // the stage is part of the pending key, so the wrong key was read
			asked[i].Target = a.Target
			return in.complete(ctx, asked)
		}

		r.Pending = int(resp.Responses[at+3].GetResponseRange().GetCount())
		r.Retries = retriesOf(r, &a.Target, resp, at+5)
		a.Rollout, a.Target.modified, a.Stage = *r, target.ModRevision, s.stageOf(r.ID, first(resp, at+3))

		report := first(resp, at+2)
		if report != nil && decode(report, &a.Reported) != nil {
			a.Reported = Progress{}
		}
		a.reported = report.GetModRevision()
		a.isWithdrawn = needsPendingKey(&a.Target, &a.Reported) && first(resp, at+4) == nil
		own = append(own, a)
	}
	return own, resp.Header.Revision, nil
}

// HasAdvanced reports whether other machines have changed Stage or Rollout.Retries of an assignment. Watch reports neither.
func (in *Inbox) HasAdvanced(ctx context.Context, a *Assignment) (bool, error) {
	s := in.store
	reads := []clientv3.Op{s.firstPending(a.Rollout.ID)}
	if a.Rollout.Update {
		reads = append(reads, s.readRetries(a.Rollout.ID)...)
	}
	resp, err := s.read(ctx, reads...)
	if err != nil {
		return false, err
	}
	mustRecord := a.Rollout.Update && retriesOf(&a.Rollout, &a.Target, resp, 1) != a.Rollout.Retries
	return mustRecord || s.stageOf(a.Rollout.ID, first(resp, 0)) != a.Stage, nil
}

func (s *Store) firstPending(id string) clientv3.Op {
	return clientv3.OpGet(s.pending(id), clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(1))
}

// stageOf returns the stage of a rollout, given its first pending key or nil.
func (s *Store) stageOf(id string, pending *mvccpb.KeyValue) int {
	if pending == nil {
		return slots.MaxStage
	}
	digits, _, _ := strings.Cut(strings.TrimPrefix(string(pending.Key), s.pending(id)), "/")
	stage, _ := strconv.Atoi(digits) // a damaged key holds back all later stages
	return stage
}

// Report stores the machine's progress. It returns false if the target has changed or is gone: then read it again.
func (in *Inbox) Report(ctx context.Context, a *Assignment, p Progress) (bool, error) {
	s, id := in.store, a.Rollout.ID
	ops := []clientv3.Op{clientv3.OpPut(s.progress(id)+a.Target.path(), encode(p))}
	if p.State == Done || p.HoldsBack || a.Reported.State == Done || a.Reported.HoldsBack {
		ops = append(ops, s.putPending(id, &a.Target, &p)...)
	}
	ops = append(ops, s.putLateRecord(a, &p)...)
	if a.Reported.Attempt != p.Attempt {
		ops = append(ops, s.putRetry(&a.Rollout, &a.Target)...)
	}
	if p.State == Done || p.State == Failed || p.HoldsBack { // what was begun can be finished, or stopped
		ctx = coordv1.WithReserve(ctx)
	}
	ok, err := s.commit(ctx, []clientv3.Cmp{unchanged(s.targets(id)+a.Target.path(), a.Target.modified)}, ops...)
	if ok {
		a.Reported = p
	}
	return ok, err
}

const rewatchDelay = 10 * time.Second

// Watch calls changed when it has started, and after each change of a rollout of the group, until ctx ends. It reports no errors:
// Read has the same. front is Rollout.Front if the change is the start of a rollout, and otherwise "".
func (in *Inbox) Watch(ctx context.Context, changed func(front string)) {
	s := in.store
	retry.Until(ctx, rewatchDelay, func() bool {
		watching, cancel := context.WithCancel(connection.WithWatchStream(ctx, rand.Text()))
		defer cancel()
		for resp := range s.client.Watch(watching, s.records(in.group), clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
			if resp.Err() == nil {
				changed(s.frontOf(resp.Events))
			}
		}
		return false
	})
}

// frontOf returns Rollout.Front if the only event is the start of a rollout, and otherwise "".
func (s *Store) frontOf(events []*clientv3.Event) string {
	if len(events) != 1 || !events[0].IsCreate() {
		return ""
	}
	if r := s.decodeRecord(events[0].Kv, Epoch{}); r != nil {
		return r.Front
	}
	return ""
}
