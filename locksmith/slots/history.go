package slots

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/url"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Each group, and the cluster, has a history of its last events. Operators read it, and forecasts are based on it. It also tells an
// agent whether its slot was released, or was lost by a restore of the store: see [Group.KnowsGrant].

// Kind is the type of an [Event].
type Kind string

// The kinds of event.
const (
	Granted  Kind = "granted"   // a slot was granted
	WentDown Kind = "rebooting" // the machine is about to reboot
	CameBack Kind = "back"      // the machine runs under another boot id
	Failed   Kind = "failed"    // the machine did not come back healthy; it keeps the slot
	Returned Kind = "returned"  // the machine came back healthy and released the slot
	Released Kind = "released"  // the machine released the slot without a good return
	Ended    Kind = "ended"     // the dead-holder policy released the slot
	Unlocked Kind = "unlocked"  // an operator released the slot
	Paused   Kind = "paused"
	Resumed  Kind = "resumed"

	Forgotten Kind = "forgotten" // a missing machine was removed from the list
	PutOnHold Kind = "hold"      // an operator has put a machine on hold
	Unheld    Kind = "unhold"    // an operator has ended that early
)

// Event is an entry in the history of a group, written by the transaction that it describes.
type Event struct {
	Time     time.Time `json:"time"` // by the writer's clock
	Group    string    `json:"group,omitempty"`
	Kind     Kind      `json:"event"`
	ID       string    `json:"id,omitempty"`
	Hostname string    `json:"hostname,omitempty"`
	BootID   string    `json:"boot_id,omitempty"`
	By       string    `json:"by,omitempty"` // who did it, if not the machine
	Reason   string    `json:"reason,omitempty"`
	Fence    int64     `json:"fence,omitempty"`     // 0 for a grant: there Revision is the fence
	StayedUp bool      `json:"stayed_up,omitempty"` // as in the record of the slot
	Updated  bool      `json:"updated,omitempty"`   // likewise

	Revision int64 `json:"revision"` // of the transaction; 0 in the stored value
}

const (
	keptEvents = 1000 // events that remain when a history is trimmed, as it is after each release of a slot
	maxTrimmed = 100  // events that one trim deletes at most: an etcd transaction can have 128 operations
	// clusterHistory replaces the group name in the keys of events of the whole
	// cluster. No escaped group name has this form.
	clusterHistory = "%cluster"
)

func (s *Scope) historyPrefix() string {
	return s.prefix + histories + cmp.Or(url.QueryEscape(s.group), clusterHistory) + "/"
}

// putEvent returns the write of an event. The time in its key is by the writer's clock, so readers order events by revision
// instead.
func (s *Scope) putEvent(e Event) clientv3.Op {
	e.Group = s.group
	return putJSON(fmt.Sprintf("%s%016x-%s-%s", s.historyPrefix(), e.Time.UnixNano(), e.Kind, url.QueryEscape(e.ID)), e)
}

// putRecordEvent returns the write of an event about the slot r.
func (s *Scope) putRecordEvent(r Record, kind Kind, by, reason string, now time.Time) clientv3.Op {
	return s.putEvent(Event{
		Time: now, Kind: kind, ID: r.ID, Hostname: r.Hostname, BootID: r.BootID, By: by, Reason: reason, Fence: r.Fence,
		StayedUp: r.StayedUp, Updated: r.Updated,
	})
}

// newest returns the read of the last n events, newest first.
func (s *Scope) newest(n int64, opts ...clientv3.OpOption) clientv3.Op {
	return clientv3.OpGet(s.historyPrefix(), append(opts, clientv3.WithPrefix(),
		clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend), clientv3.WithLimit(n))...)
}

// History returns the last n events, or fewer, oldest first. They are in the
// order of their transactions, independent of the clocks of the machines.
func (s *Scope) History(ctx context.Context, n int) ([]Event, error) {
	if n <= 0 {
		return nil, fmt.Errorf("slots: history of %d events: ask for at least 1", n)
	}
	found, err := s.begin(ctx, "read history").list(s.newest(int64(n)))
	if err != nil {
		return nil, err
	}
	events := []Event{}
	for _, kv := range slices.Backward(found.Kvs) {
		e := Event{}
		if err := decodeJSON(kv, &e); err != nil {
			return nil, err
		}
		e.Revision = kv.ModRevision
		events = append(events, e)
	}
	return events, nil
}

// GroupsInHistory returns the groups that have events, whichever scope s is. Between two reboots, a group of FleetLock clients may
// have no other keys. It makes one request for each group.
func (s *Scope) GroupsInHistory(ctx context.Context) ([]string, error) {
	groups, _, err := s.begin(ctx, "list the histories").listGroups(math.MaxInt, histories)
	return groups, err
}

// changeAndTrim is [operation.change] for a write that adds an event. If it has written, it then trims the history.
func (t *operation) changeAndTrim(decide func() ([]clientv3.Op, error)) error {
	err := t.change(decide)
	if t.wrote != 0 {
		t.trim()
	}
	return err
}

// trim deletes the oldest events above keptEvents. It first reads only a few, which is usually enough. Errors are ignored, because
// the next trim catches up.
func (t *operation) trim() {
	const usualExcess = 10 // a reboot has four events
	if excess := t.trimSome(usualExcess); excess > usualExcess {
		t.trimSome(maxTrimmed - usualExcess)
	}
}

// trimSome deletes at most limit of the oldest events. It returns by how many events the history exceeded keptEvents before that.
func (t *operation) trimSome(limit int64) (excess int) {
	resp, _, err := t.send(t.ctx, nil, clientv3.OpGet(t.historyPrefix(), clientv3.WithPrefix(), clientv3.WithKeysOnly(),
		clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortAscend), clientv3.WithLimit(limit)))
	if err != nil {
		return 0
	}
	var ops []clientv3.Op
	oldest := resp.Responses[0].GetResponseRange()
	excess = max(0, int(oldest.Count)-keptEvents)
	for _, kv := range oldest.Kvs[:min(excess, len(oldest.Kvs))] {
		ops = append(ops, clientv3.OpDelete(string(kv.Key)))
	}
	if len(ops) > 0 {
		_, _, _ = t.send(t.ctx, nil, ops...)
	}
	return excess
}
