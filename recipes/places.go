package recipes

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/slotset"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// State is for telling the phases of an acquisition apart, in a [Place] or an [Event].
type State string

// The states of a Place.
const (
	Holding State = places.Holding
	Waiting State = places.Waiting
	Delayed State = places.Delayed // the holder is gone, and the lock delay or another key of it still keeps others out
	// Unknown is the state of a place that is first in a lock's queue and either holds the lock or waits for a key below
	// <name>/, in etcd's layout. The user may not read those keys, they are too many, or only candidates wait for that key.
	Unknown State = places.Unknown
)

// Place is for finding out who holds or waits, as with [Mutex.Places], and for passing one of them to [Session.AskToRelease] or
// [Session.Break]. It is the entry of an acquisition, as other clients see it.
type Place struct {
	Key      string           `json:"key"`
	Revision int64            `json:"revision"` // create revision of Key; 0 if Key is gone
	Lease    clientv3.LeaseID `json:"lease"`
	State    State            `json:"state"`
	Shared   bool             `json:"shared,omitempty"` // of a lock: for reading
	Holder   Holder           `json:"holder"`
	Value    string           `json:"value,omitempty"`    // of an election: the proclaimed value
	AskedBy  *Holder          `json:"asked_by,omitempty"` // who asks the holder to release
	// BlockedBy is an older key that keeps the first waiter from the lock and belongs to none of its places: another
	// program's key in the queue or, for a waiter in etcd's layout alone, any key below <name>/.
	BlockedBy string `json:"blocked_by,omitempty"`
}

// Places returns the holders and waiters of the lock, in the order of their turns, at one revision. For a lock with a
// second key it includes those that are only in etcd's layout, unless <name>/ has over 16,000 keys.
func (l *lock) Places(ctx context.Context) (found []Place, err error) {
	err = l.inPermittedLayout(func(layout Layout) (err error) {
		found, err = l.readPlaces(ctx, l.in(layout).mirrorPath)
		return err
	})
	return found, err
}

// Places returns the holders and waiters, or the leader and the candidates, in the order of their turns, at one revision.
func (p acquirable) Places(ctx context.Context) ([]Place, error) { return p.readPlaces(ctx, "") }

// readPlaces reads the holders and waiters. Unless mirrorPath is "", it also reads those in that queue of etcd's locks.
func (p acquirable) readPlaces(ctx context.Context, mirrorPath string) (found []Place, err error) {
	err = txn.RestartIfCompacted(func() (err error) {
		found, err = p.readPlacesOnce(ctx, mirrorPath)
		return err
	})
	return found, err
}

func (p acquirable) readPlacesOnce(ctx context.Context, mirrorPath string) ([]Place, error) {
	if p.err != nil {
		return nil, p.err
	}
	if p.inEtcdLayout() {
		return nil, errors.New("recipes: there are no places in etcd's layout")
	}

	// One range covers the holders and, after them, the queue.
	resp, err := p.query(ctx, "places of", clientv3.OpGet(p.path+keys.HoldersDir, clientv3.WithRange(clientv3.GetPrefixRangeEnd(p.path+keys.QueueDir))))
	if err != nil {
		return nil, err
	}

	var inEtcd []*mvccpb.KeyValue
	if mirrorPath != "" {
		inEtcd, err = places.ReadAllContenders(ctx, p.session.store.read, mirrorPath, resp.Header.Revision)
		if err != nil {
			return nil, fmt.Errorf("recipes: places of %s: %w", p.path, err)
		}
	}

	found := places.Build(resp.Responses[0].GetResponseRange().GetKvs(), places.OnlyEtcds(inEtcd))
	if err := places.ConfirmHolders(ctx, p.session.store.read, keys.Name(p.path), found, resp.Header.Revision); err != nil {
		return nil, fmt.Errorf("recipes: places of %s: %w", p.path, err)
	}
	return exportPlaces(found), nil
}

func exportPlaces(found []places.Place) []Place {
	converted := make([]Place, len(found))
	for i, p := range found {
		converted[i] = Place{
			Key: p.Key, Revision: p.Revision, Lease: p.Lease, State: State(p.State), Shared: p.Shared,
			Holder: Holder(p.Holder), Value: p.Value, AskedBy: (*Holder)(p.AskedBy), BlockedBy: p.BlockedBy,
		}
	}
	return converted
}

// Token returns the token of a place that holds a lock, a leadership or a semaphore, in a cluster and an epoch. For a
// semaphore it is the token of the lowest slot. It returns false for places that hold nothing. Do not use it for a
// queue's places: it leaves out the item, which their tokens have as the slot.
func (p Place) Token(cluster, epoch uint64) (fence.Token, bool) {
	path, dir, attempt, ok := keys.Split(p.Key)
	if p.State != Holding || !ok {
		return fence.Token{}, false
	}
	fields := fence.Fields{
		Cluster: cluster, Epoch: epoch, Mode: fence.Exclusive, Resource: path, Revision: p.Revision, Key: dir[1:] + attempt,
	}
	if p.Shared {
		fields.Mode = fence.Shared
	}
	if taken, err := slotset.Parse(p.Holder.Slots); err == nil {
		fields.Slot = strconv.FormatInt(taken.Min(), 10)
	}
	token, err := fence.New(fields)
	return token, err == nil
}

// AskToRelease asks the holder at a place to release what it holds. The holder sees the request by Hold.ReleaseAsked,
// and who asks and why by Hold.Asker; it may refuse. reason has at most MaxReasonBytes. The error is ErrKeyDeleted if
// the hold has ended meanwhile.
func (s *Session) AskToRelease(ctx context.Context, p Place, reason string) error {
	mayHold := p.State == Holding || p.State == Unknown
	if !mayHold || p.Revision < 1 {
		return fmt.Errorf("recipes: %q holds nothing", p.Key)
	}
	holder := places.Place{Key: p.Key, Revision: p.Revision, Lease: p.Lease}
	if holder.IsEtcds() {
		return fmt.Errorf("%w: %q", ErrCannotAsk, p.Key)
	}
	if len(reason) > MaxReasonBytes {
		return fmt.Errorf("recipes: reason has %d bytes, at most %d", len(reason), MaxReasonBytes)
	}

	by := holderOf(s, reason)
	return perform(ctx, s, "ask "+p.Key+" to release", func(ctx context.Context) error {
		return s.store.repeat(ctx, func(ctx context.Context) error { return places.NewEditor(s.client).Ask(ctx, holder, by) })
	})
}

// Break takes a place, as from [Mutex.Places], away from its holder or waiter, so that others can continue when a holder
// does not. For a Delayed place, it ends the lock delay. It tries until a healthy member answers or ctx ends.
//
// A running holder learns who did it and why, if that can be written. Its Hold.Context ends as soon as it hears of this.
// While a member is degraded, that can take up to about 20 seconds. Until then, only resources that compare tokens refuse its writes.
//
// The error is ErrKeyDeleted if the place is gone or its key now belongs to another attempt. After any other error, read
// the places again.
func (s *Session) Break(ctx context.Context, p Place, reason string) error {
	return places.Editor{Send: s.store.persistent(), Client: s.client}.Break(ctx, p.Key, p.Revision, holderOf(s, reason))
}
