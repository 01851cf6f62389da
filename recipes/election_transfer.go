package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// A transfer is one transaction, which ends the leadership and takes the successor out of the queue. Usually it also puts
// the successor's keys. If the user may not attach keys to the successor's lease, it puts an offer instead: a key among the
// holders that keeps all other candidates out, and makes nobody the leader. The successor notices that it has left the
// queue, and replaces the offer with its own keys. If it gives up, it deletes the offer together with its other keys.
const (
	// offerSeconds is how long a successor that has crashed keeps the others out. One that runs needs a few milliseconds,
	// or up to 20 s while a member is degraded.
	offerSeconds = 30
)

// Transfer hands the leadership to the candidate with the given key, one of Election.Places, ahead of candidates that
// entered earlier. If the key cannot be a candidate's, Transfer returns ErrNoCandidate and changes nothing. Otherwise
// this leadership ends with the call, whatever Transfer returns. After an error, including ErrNoCandidate for a
// candidate that is gone, the next candidate in the queue leads. If the user may not write all keys of the candidate's
// session, nobody leads until the candidate has taken over, or for 30 s if it has crashed.
func (l *Leadership) Transfer(ctx context.Context, candidate string) error {
	e := l.entry
	if e.inEtcdLayout() {
		return errors.New("recipes: there is no transfer in etcd's layout")
	}
	queue := e.path + keys.QueueDir
	id, queued := strings.CutPrefix(candidate, queue)
	if !queued || !keys.IsAttempt(id) || e.key == e.path+keys.HoldersDir+id {
		return fmt.Errorf("recipes: transfer in %s to %q: %w", e.path, candidate, ErrNoCandidate)
	}
	if err := l.hold.end(); err != nil {
		return err
	}
	ctx, stop := contexts.Merge(coordv1.WithReserve(ctx), e.session.ctx)
	defer stop()
	err := e.session.store.repeat(ctx, func(ctx context.Context) error { return e.appoint(ctx, id) })
	if err != nil {
		e.abandon()
		return fmt.Errorf("recipes: transfer in %s: %w", e.path, err)
	}
	return nil
}

// successor is the candidate that a transfer has chosen.
type successor struct {
	queued, about *mvccpb.KeyValue // its keys in the queue
	key           string           // that it will have as the leader
}

// puts returns the puts of copies of its keys.
func (s successor) puts(key string, lease clientv3.LeaseID) []clientv3.Op {
	return []clientv3.Op{
		clientv3.OpPut(key, string(s.queued.Value), clientv3.WithLease(lease)),
		clientv3.OpPut(key+keys.AboutSuffix, string(s.about.Value), clientv3.WithLease(lease)),
	}
}

// appoint makes a candidate the leader instead of e, with the candidate's own lease and value.
func (e *entry) appoint(ctx context.Context, id string) error {
	from, to := e.path+keys.QueueDir+id, e.path+keys.HoldersDir+id
	reads := []clientv3.Op{clientv3.OpGet(from), clientv3.OpGet(from + keys.AboutSuffix), clientv3.OpGet(to, clientv3.WithPrefix())}
	found, _, err := e.session.store.send(ctx, txn.Txn{Then: reads, Urgent: true})
	if err != nil {
		return err
	}
	candidate, about, appointed := txn.Key(found, 0), txn.Key(found, 1), txn.Key(found, 2)
	switch {
	case appointed != nil:
		return nil // an earlier try did it; its reply was lost
	case candidate == nil || about == nil:
		return ErrNoCandidate
	}

	next := successor{queued: candidate, about: about, key: to}
	grant, tombstone := next.puts(to, clientv3.LeaseID(candidate.Lease)), e.session.put(e.tombstone(), "")
	if e.outlivesMirror && keys.IsPending(about) && len(candidate.Value) <= maxValueInGrant {
		grant = []clientv3.Op{e.passLeaderKey(next, keys.Leader(e.path, id), grant)}
	}

	err = e.handOver(ctx, next, e.deletes(), append(grant, tombstone))
	switch {
	case storeerr.Is(err, rpctypes.ErrLeaseNotFound):
		return ErrNoCandidate // the candidate's lease has just ended
	case txn.IsDenied(err):
		return e.offer(ctx, next)
	}
	return err
}

// passLeaderKey returns a grant after which the successor leads at once, with its leader key, so that observers see no gap. If
// anything but e's leader key is below <name>/, the pending grant is written instead.
func (e *entry) passLeaderKey(next successor, key string, pending []clientv3.Op) clientv3.Op {
	path, lease := keys.EtcdPath(e.name()), clientv3.WithLease(clientv3.LeaseID(next.queued.Lease))
	isAlone := []clientv3.Cmp{txn.Absent(path).WithRange(e.mirror), txn.Absent(e.mirror + "\x00").WithRange(clientv3.GetPrefixRangeEnd(path))}
	leading := []clientv3.Op{
		clientv3.OpPut(next.key, string(next.queued.Value), lease),
		clientv3.OpPut(next.key+keys.AboutSuffix, withoutPending(next.about), lease),
		clientv3.OpPut(key, string(next.queued.Value), lease),
	}
	return clientv3.OpTxn(isAlone, leading, pending)
}

// offer is appoint for a user who may not use the candidate's lease.
func (e *entry) offer(ctx context.Context, next successor) error {
	own := places.NewEditor(e.session.client)
	lease, err := own.Grant(ctx, offerSeconds)
	if err != nil {
		return err
	}

	offer := next.puts(next.key+keys.OfferSuffix, lease)
	if !e.session.kind.servesOneCall() {
		return e.handOver(ctx, next, e.deletes(), append(offer, e.session.put(e.tombstone(), "")))
	}

	// The user of a RemoteHold may also lack the rights to the leader's lease, and to its leader key, which the leader then
	// deletes itself.
	puts := slices.Concat(offer, []clientv3.Op{clientv3.OpPut(e.tombstone(), "")})
	err = e.handOver(ctx, next, e.deletes(), puts)
	if txn.IsDenied(err) {
		err = e.handOver(ctx, next, txn.DeletePrefixes(e.key), puts)
	}
	if err == nil {
		own.ExpireLater(ctx, e.tombstone())
	}
	return err
}

// handOver takes the successor out of the queue, and commits deletes and puts, if e still leads and the successor still waits.
func (e *entry) handOver(ctx context.Context, next successor, deletes, puts []clientv3.Op) error {
	resp, err := e.session.client.Txn(ctx).
		If(e.guard(), txn.Unchanged(next.queued)).
		Then(slices.Concat(deletes, txn.DeletePrefixes(string(next.queued.Key)), puts)...).
		Else(clientv3.OpGet(next.key, clientv3.WithPrefix()), clientv3.OpGet(e.key)).Commit()
	switch {
	case err != nil || resp.Succeeded || txn.Key(resp, 0) != nil: // the last: an earlier try did it meanwhile
		return err
	case txn.Key(resp, 1).GetCreateRevision() != e.revision:
		return e.lost()
	}
	return ErrNoCandidate
}

// takeOffer grants the request of a candidate if a transfer has offered it the leadership.
func (c *campaign) takeOffer(ctx context.Context) error {
	h, key := c.holding, c.holding.key+keys.OfferSuffix
	found, err := c.session.store.read(ctx, clientv3.OpGet(key), clientv3.OpGet(key+keys.AboutSuffix))
	if err != nil {
		return err
	}
	offer := successor{queued: txn.Key(found, 0), about: txn.Key(found, 1)}
	if offer.queued == nil || offer.about == nil {
		return nil
	}

	h.value = string(offer.queued.Value)
	_, err = h.create(coordv1.WithReserve(ctx), txn.Txn{
		If:   []clientv3.Cmp{txn.Unchanged(offer.queued)},
		Then: slices.Concat(txn.DeletePrefixes(key), offer.puts(h.key, c.session.lease)),
	}, h.commit)
	return err
}
