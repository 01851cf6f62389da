package health

import (
	"context"
	"errors"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/input"
)

// needsRole is why a user sees nothing of an area, or only a part.
const needsRole = "to see all, the user needs the role " + reserved.RoleStatusViewer

// visible has what the user may read below a prefix.
type visible[T any] struct {
	items     []T
	isPartial bool
}

func readVisible[T any](ctx context.Context, c *clientv3.Client, prefix string, list func(context.Context, clientv3.KV) ([]T, error)) (v visible[T], err error) {
	if _, v.isPartial, err = probePrefixes(ctx, c, prefix); err != nil {
		return v, err
	}
	v.items, err = list(ctx, c)
	return v, err
}

// probePrefixes returns the store's revision, or reports that the user may not read all keys below the prefixes.
func probePrefixes(ctx context.Context, c *clientv3.Client, prefixes ...string) (revision int64, isDenied bool, err error) {
	var reads []clientv3.Op
	for _, prefix := range prefixes {
		reads = append(reads, clientv3.OpGet(prefix+"/", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(1)))
	}
	resp, err := c.Txn(ctx).Then(reads...).Commit()
	if storeerr.KindOf(err) == storeerr.Denied {
		return 0, true, nil
	}
	if err != nil {
		return 0, false, err
	}
	return resp.Header.GetRevision(), false, nil
}

// unlessPartial returns the status of an area, which is unknown if the user sees only a part of it.
func unlessPartial(isPartial bool, state State, summary string) (State, string) {
	switch {
	case !isPartial:
		return state, summary
	case state == Unused:
		return Unknown, needsRole
	}
	return Unknown, summary + "; " + needsRole
}

// lockFacts counts the places in locks, semaphores and elections.
type lockFacts struct {
	holders, waiters, leaders int
	blocked                   []blockedLock
	isPartial                 bool
}

// blockedLock is a lock whose first waiter waits for a key of something else.
type blockedLock struct{ name, key string }

// maxBlockedLocks bounds the keys that are read to see whether they expire.
const maxBlockedLocks = 20

func (l *lockFacts) add(name string, isElection, holds bool, blockedBy string) {
	switch {
	case isElection && holds:
		l.leaders++
	case isElection:
	case holds:
		l.holders++
	default:
		l.waiters++
	}
	if blockedBy != "" && len(l.blocked) < maxBlockedLocks {
		l.blocked = append(l.blocked, blockedLock{name, blockedBy})
	}
}

// readLocks takes the list of a member of coordd, if that is current. To read the keys takes a request for each lease.
func readLocks(ctx context.Context, member Connection) (l lockFacts, err error) {
	c := member.Client
	revision, isPartial, err := probePrefixes(ctx, c, recipes.DefaultLockPrefix, recipes.DefaultSemaphorePrefix, recipes.DefaultElectionPrefix)
	if err != nil {
		return l, err
	}
	l.isPartial = isPartial
	err = l.askMember(ctx, member, revision)
	if errors.Is(err, errOutdated) || storeerr.KindOf(err) == storeerr.Unsupported {
		err = l.readKeys(ctx, c)
	}
	if err != nil {
		return l, err
	}
	return l, l.dropExpiringKeys(ctx, c)
}

// errOutdated says that the member still rests after making its last list.
var errOutdated = errors.New("the member's list of locks is out of date")

func (l *lockFacts) askMember(ctx context.Context, member Connection, minRevision int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := coordv1.NewPlacesClient(member.Conn).Observe(ctx, &coordv1.ObservePlacesRequest{})
	if err != nil {
		return err
	}
	var listings []*coordv1.Listing
	var part *coordv1.ObservePlacesResponse
	for part == nil || part.GetMore() {
		if part, err = stream.Recv(); err != nil {
			return err
		}
		listings = append(listings, part.GetListings()...)
	}
	if part.GetRevision() < minRevision {
		return errOutdated
	}
	for _, listing := range listings {
		l.addListing(listing)
	}
	return nil
}

func (l *lockFacts) addListing(listing *coordv1.Listing) {
	kind := listing.GetKind()
	if kind == coordv1.Kind_KIND_QUEUE || kind == coordv1.Kind_KIND_BARRIER {
		return
	}
	isElection := kind == coordv1.Kind_KIND_ELECTION
	for _, p := range listing.GetPlaces() {
		l.add(listing.GetName(), isElection, p.GetState() == coordv1.PlaceState_PLACE_STATE_HOLDING, string(p.GetBlockedBy()))
	}
	if !isElection { // a long list is cut
		l.waiters += int(listing.GetPlaceCount()) - len(listing.GetPlaces())
	}
}

func (l *lockFacts) readKeys(ctx context.Context, c *clientv3.Client) error {
	all, err := admin.ListKinds(ctx, c, admin.Kinds())
	for _, of := range all {
		if of.Kind.Prefix == recipes.DefaultQueuePrefix {
			continue
		}
		for _, listing := range of.Listings {
			for _, p := range listing.Places {
				l.add(listing.Name, of.Kind.Prefix == recipes.DefaultElectionPrefix, p.State == recipes.Holding, p.BlockedBy)
			}
		}
	}
	return err
}

// dropExpiringKeys keeps the locks that are blocked for ever. A key with a lease is most likely another lock.
func (l *lockFacts) dropExpiringKeys(ctx context.Context, c *clientv3.Client) error {
	var forEver []blockedLock
	for _, b := range l.blocked {
		found, err := c.Get(ctx, b.key, clientv3.WithKeysOnly())
		switch {
		case storeerr.KindOf(err) == storeerr.Denied:
			l.isPartial = true
		case err != nil:
			return err
		case len(found.Kvs) > 0 && found.Kvs[0].Lease == 0:
			forEver = append(forEver, b)
		}
	}
	l.blocked = forEver
	return nil
}

func judgeLocks(f *facts, found *findings) (State, string) {
	if f.locks.err != nil {
		return unknown(f.locks.err)
	}
	l := f.locks.value
	for _, b := range l.blocked {
		found.add(Problem{
			Code: LockBlocked, Subject: b.name, Summary: "Nobody can get the lock " + b.name + ".",
			Cause:    "its first waiter waits for the key " + b.key + ", which is not part of the lock and never expires",
			Commands: []string{commented("coordctl get -- "+input.ShellWord(b.key), "shows the key")},
		})
	}
	if l.holders+l.waiters+l.leaders == 0 {
		return unlessPartial(l.isPartial, Unused, "nothing is held")
	}
	return unlessPartial(l.isPartial, OK, fmt.Sprintf("%s, %s, %s", count(l.holders, "holder"), count(l.waiters, "waiter"), count(l.leaders, "leader")))
}
