package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// The keys of a double barrier are <path>/round, for the round that parties now enter, and <path>/g/<round>/… for each round that is not
// over. The create revision of <path>/round identifies the round. Its version counts the parties that have entered,
// because each Enter puts the key again. Once the round is full, each party confirms that it is still alive. When all
// have confirmed, or one that entered is gone, one transaction deletes the key and writes the round's outcome. The next
// party then creates the next round, and a late Enter request finds that its round is over.

// DoubleBarrierOptions is for changing the defaults of NewDoubleBarrier; a zero field means its default.
type DoubleBarrierOptions struct {
	// Prefix is where the barrier's keys live, by default DefaultDoubleBarrierPrefix; see MutexOptions.Prefix.
	Prefix string
	// Reason is shown with the party, at most MaxReasonBytes.
	Reason string
}

func (o *DoubleBarrierOptions) setDefaults() { o.Prefix = cmp.Or(o.Prefix, DefaultDoubleBarrierPrefix) }

// validate names the first field that is out of range.
func (o *DoubleBarrierOptions) validate() error {
	return validateOptions(o.Prefix, o.Reason, "")
}

// DoubleBarrier is for a fixed number of programs that must start at the same moment, such as the clients of a load test.
// Enter waits until all parties are there, and Round.Leave until each has left or died. So Leave does not tell whether
// the others have finished their work: if a step needs the results of the step before, use a [Latch] for each step.
// A DoubleBarrier holds no state and is safe for concurrent use.
type DoubleBarrier struct {
	object
	parties int
}

// NewDoubleBarrier returns the barrier with this name, for 1 to MaxParties parties; all parties must give the same
// number. nil options mean defaults. See NewMutex for names and errors.
func NewDoubleBarrier(s *Session, name string, parties int, o *DoubleBarrierOptions) *DoubleBarrier {
	options := valueOf(o)
	options.setDefaults()
	b := &DoubleBarrier{newObject(s, "double barrier", options.Prefix, name, options.Reason, options.validate()), parties}
	if parties < 1 || parties > MaxParties {
		b.err = errors.Join(b.err, fmt.Errorf("recipes: %d parties of a double barrier are not within 1 to %d", parties, MaxParties))
	}
	return b
}

// Enter waits until the round opens, and returns it. Each call is one party. The round opens only if all parties were
// alive and waiting when the last one entered, so a worker that has crashed and entered again does not count twice.
//
// If a party dies before that, the others get ErrBarrierBroken when its lease expires. They can call Enter again, which
// begins a new round. A death in an open round breaks nothing.
//
// Enter gives up when ctx ends. That breaks the round unless it has opened: then the others continue, and this party has
// left. The error is a *LostError if the session ended or another client deleted the party's key. It is
// ErrPartiesDiffer if the parties in the round wait for another number of parties; that does not disturb them.
func (b *DoubleBarrier) Enter(ctx context.Context) (round *Round, err error) {
	attempt := keys.NewAttempt()
	err = b.do(ctx, "enter", func(ctx context.Context) (err error) {
		if b.session.kind.inheritsKeys() {
			round, err = b.resume(ctx)
		}
		for err == nil && round == nil {
			round, err = b.enter(ctx, attempt)
		}
		return err
	})
	return round, err
}

// enter tries one round. It returns nil, nil if the caller must try the next one.
func (b *DoubleBarrier) enter(ctx context.Context, attempt string) (*Round, error) {
	r, err := b.gather(ctx, attempt)
	if r == nil || err != nil {
		return nil, err
	}
	if err := r.enter(ctx); err != nil {
		r.abandon()
		return nil, err
	}
	return r.await(ctx)
}

// resumedParties has the keys of the parties from before the resumption of a session that Enter has continued.
type resumedParties struct{ sync.Map }

// resume continues with a party that entered before the session was resumed, and returns nil if there is none.
func (b *DoubleBarrier) resume(ctx context.Context) (*Round, error) {
	resp, err := b.session.store.read(ctx, clientv3.OpGet(b.roundKey()), clientv3.OpGet(b.rounds(), clientv3.WithPrefix()))
	if err != nil {
		return nil, err
	}
	gathering := txn.Key(resp, 0)
	for _, kv := range resp.Responses[1].GetResponseRange().Kvs {
		round, attempt, isMember := strings.Cut(string(kv.Key[len(b.rounds()):]), "/"+keys.PartiesDir)
		generation, err := strconv.ParseInt(round, 16, 64)
		if err != nil || !isMember || kv.Lease != int64(b.session.lease) || kv.CreateRevision > b.session.epoch.ReadAt {
			continue
		}
		if _, taken := stateOf[resumedParties](b.session).LoadOrStore(string(kv.Key), true); taken {
			continue
		}
		r := b.newRound(generation, attempt)
		r.sent, r.revision = true, kv.CreateRevision
		if gathering.GetCreateRevision() == generation && string(gathering.Value) != strconv.Itoa(b.parties) {
			return nil, r.refuse(ctx)
		}
		return r.await(ctx)
	}
	return nil, nil
}

// gather returns the round that parties now enter, and creates it if there is none. It returns nil if the round has
// just ended.
func (b *DoubleBarrier) gather(ctx context.Context, attempt string) (*Round, error) {
	key, value := b.roundKey(), strconv.Itoa(b.parties)
	resp, err := b.session.store.commit(ctx, txn.Txn{
		If:   []clientv3.Cmp{txn.Absent(key)},
		Then: []clientv3.Op{clientv3.OpPut(key, value)},
		Else: []clientv3.Op{clientv3.OpGet(key)},
	})
	if err != nil {
		return nil, err
	}
	if resp.Succeeded {
		return b.newRound(resp.Header.Revision, attempt), b.sweep(ctx)
	}
	found := txn.Key(resp, 0)
	r := b.newRound(found.CreateRevision, attempt)
	if string(found.Value) != value {
		return nil, r.refuse(ctx)
	}
	return r, nil
}

func (b *DoubleBarrier) roundKey() string { return b.path + keys.Round }

// rounds returns the prefix of the keys of all rounds, except <path>/round.
func (b *DoubleBarrier) rounds() string { return b.path + keys.RoundsDir }

// sweep deletes the remaining keys of rounds whose parties all died. The party that creates a round calls it.
func (b *DoubleBarrier) sweep(ctx context.Context) error {
	resp, err := b.session.store.read(ctx, clientv3.OpGet(b.rounds(), clientv3.WithPrefix(), clientv3.WithKeysOnly()))
	if err != nil {
		return err
	}
	previous := ""
	for _, kv := range resp.Responses[0].GetResponseRange().Kvs {
		dir, isOutcome := strings.CutSuffix(string(kv.Key), keys.Outcome)
		if isOutcome && !strings.HasPrefix(previous, dir) { // the keys of parties come before the outcome
			empty := txn.NoneBelow(dir + keys.PartiesDir)
			if _, err := b.session.store.commit(ctx, txn.When(empty, txn.DeletePrefixes(dir)...)); err != nil {
				return err
			}
		}
		previous = string(kv.Key)
	}
	return nil
}
