package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// State is the state of an attempt.
type State string

// The states of a Place.
const (
	Holding State = "holding"
	Waiting State = "waiting"
	Delayed State = "delayed" // the holder is gone, and the lock delay still keeps others out

	Lost     State = "lost"     // only in an Event
	Released State = "released" // only in an Event
)

// Place is an attempt as others see it: a holder of a lock, a semaphore, a leadership or a queue's item, or a waiter
// for it.
type Place struct {
	Key      string           `json:"key"`
	Revision int64            `json:"revision"` // create revision of Key; 0 if Delayed, because Key is gone
	Lease    clientv3.LeaseID `json:"lease"`
	State    State            `json:"state"`
	Shared   bool             `json:"shared,omitempty"` // of a lock: for reading
	Holder   Holder           `json:"holder"`
	Value    string           `json:"value,omitempty"`    // of an election: the proclaimed value
	AskedBy  *Holder          `json:"asked_by,omitempty"` // who asks the holder to release
	order    int64
}

// Listing lists the holders and waiters of one name.
type Listing struct {
	Name   string  `json:"name"`
	Path   string  `json:"-"`               // what its keys begin with, without the slash; "" if all are in etcd's layout
	Limit  *int64  `json:"limit,omitempty"` // of a semaphore that has one
	Places []Place `json:"places"`          // holders first, then waiters, in the order of their turns
}

// Places returns the holders and waiters of the lock, in the order of their turns, at one revision.
func (l *lock) Places(ctx context.Context) ([]Place, error) { return l.places(ctx, l.twinPath) }

// Places returns the holders and waiters, or the leader and the candidates, in the order of their turns, at one revision.
func (p placement) Places(ctx context.Context) ([]Place, error) { return p.places(ctx, "") }

// places reads the holders and waiters. Unless twinPath is "", it also reads those in that queue of etcd's locks.
func (p placement) places(ctx context.Context, twinPath string) ([]Place, error) {
	switch {
	case p.err != nil:
		return nil, p.err
	case p.inEtcdLayout():
		return nil, errors.New("recipes: there are no places in etcd's layout")
	}
	// One range covers the holders and, after them, the queue.
	ops := []clientv3.Op{clientv3.OpGet(p.path+holdersDir, clientv3.WithRange(clientv3.GetPrefixRangeEnd(p.path+queueDir)))}
	if twinPath != "" {
		ops = append(ops, clientv3.OpGet(twinPath, clientv3.WithPrefix()))
	}
	resp, err := p.session.read(ctx, ops...)
	if err != nil {
		return nil, fmt.Errorf("recipes: places of %s: %w", p.path, err)
	}
	var inEtcd []*mvccpb.KeyValue
	if twinPath != "" {
		inEtcd = slices.DeleteFunc(resp.Responses[1].GetResponseRange().GetKvs(), func(kv *mvccpb.KeyValue) bool {
			name, lease, _, ok := splitEtcdKey(string(kv.Key))
			return !ok || etcdPath(name) != twinPath || int64(lease) != kv.Lease
		})
	}
	return arrange(resp.Responses[0].GetResponseRange().GetKvs(), inEtcd), nil
}

const listPage = 1000

// List returns the listings of all names below a prefix, such as DefaultLockPrefix, sorted by name and at one revision.
func List(ctx context.Context, kv clientv3.KV, prefix string) (all []Listing, err error) {
	kvs, err := keysBelow(ctx, kv, prefix, 0)
	if err != nil {
		return nil, err
	}
	return listings(prefix, kvs, nil), nil
}

// keysBelow reads the keys of all names of a prefix at a revision; 0 means the present.
func keysBelow(ctx context.Context, kv clientv3.KV, prefix string, at int64) (kvs []*mvccpb.KeyValue, err error) {
	page := []clientv3.OpOption{clientv3.WithLimit(listPage)}
	err = eachKey(ctx, kv, prefix+"/", clientv3.GetPrefixRangeEnd(prefix+"/"), at, page, func(kv *mvccpb.KeyValue) {
		kvs = append(kvs, kv)
	})
	if err != nil {
		return nil, fmt.Errorf("recipes: list %s: %w", prefix, err)
	}
	return kvs, nil
}

// listings groups the keys below a prefix by name. inEtcd has keys in etcd's layout by the names of their locks;
// listings removes the names that it finds.
func listings(prefix string, kvs []*mvccpb.KeyValue, inEtcd map[string][]*mvccpb.KeyValue) (all []Listing) {
	byPath := map[string][]*mvccpb.KeyValue{}
	for _, kv := range kvs {
		escaped, below, isName := strings.Cut(string(kv.Key[len(prefix)+1:]), "/")
		if !isName || "/"+below == ranKey {
			continue // another program's key, or a lock that nobody holds or waits for
		}
		path := prefix + "/" + escaped
		if byPath[path] == nil {
			all = append(all, Listing{Name: nameOf(escaped), Path: path})
		}
		byPath[path] = append(byPath[path], kv)
	}
	for i := range all {
		l := &all[i]
		l.Places = arrange(byPath[l.Path], inEtcd[l.Name])
		delete(inEtcd, l.Name)
		for _, kv := range byPath[l.Path] {
			if string(kv.Key) == l.Path+limitKey {
				if limit, err := parseLimit(kv); err == nil {
					l.Limit = &limit
				}
			}
		}
	}
	return all
}

// eachKey calls f for each key from one to below another, at one revision; 0 means the present. page has the options of
// each request, such as its limit.
func eachKey(ctx context.Context, kv clientv3.KV, from, to string, at int64, page []clientv3.OpOption, f func(*mvccpb.KeyValue)) error {
	opts := append(page[:len(page):len(page)], clientv3.WithRange(to))
	for {
		resp, err := kv.Get(ctx, from, append(opts, clientv3.WithRev(at))...)
		if err != nil {
			return err
		}
		for _, kv := range resp.Kvs {
			f(kv)
		}
		if !resp.More {
			return nil
		}
		from = string(resp.Kvs[len(resp.Kvs)-1].Key) + "\x00"
		at = cmp.Or(at, resp.Header.Revision) // the header of a later page has the present revision
	}
}

// arrange makes places from the keys below a path and from those of the same lock in etcd's layout.
func arrange(kvs, inEtcd []*mvccpb.KeyValue) []Place {
	attempts := make(map[string]*Place)
	for _, kv := range kvs {
		_, dir, attempt, suffix, ok := parseKey(string(kv.Key))
		if !ok {
			continue
		}
		p := attempts[attempt]
		if p == nil {
			p = &Place{State: Delayed, Shared: true, order: kv.CreateRevision}
			attempts[attempt] = p
		}
		p.add(dir, suffix, kv)
	}
	places := make([]Place, 0, len(attempts))
	for _, p := range attempts {
		places = append(places, *p)
	}
	for _, kv := range inEtcd {
		if _, lease, attempt, _ := splitEtcdKey(string(kv.Key)); attempts[cmp.Or(attempt, leaseAttempt(lease))] == nil {
			places = append(places, etcdPlace(kv))
		}
	}
	slices.SortFunc(places, func(a, b Place) int { return cmp.Compare(a.order, b.order) })
	markHolders(places)
	slices.SortStableFunc(places, func(a, b Place) int { return cmp.Compare(rank(a), rank(b)) })
	return places
}

// parseKey splits the key of a place, or a key below it: then suffix is not empty.
func parseKey(key string) (path, dir, attempt, suffix string, ok bool) {
	for _, dir := range []string{writersDir, readersDir, holdersDir, queueDir} {
		at := strings.LastIndex(key, dir)
		if at < 0 {
			continue
		}
		if rest := key[at+len(dir):]; len(rest) >= 2*attemptBytes && isAttemptID(rest[:2*attemptBytes]) {
			return key[:at], dir, rest[:2*attemptBytes], rest[2*attemptBytes:], true
		}
	}
	return "", "", "", "", false
}

// add updates the place from one of the attempt's keys.
func (p *Place) add(dir, suffix string, kv *mvccpb.KeyValue) {
	p.order = min(p.order, kv.CreateRevision)
	if dir != readersDir {
		p.Shared = false
	}
	switch suffix {
	case aboutSuffix:
		_ = json.Unmarshal(kv.Value, &p.Holder)
	case askSuffix:
		p.AskedBy = new(Holder)
		_ = json.Unmarshal(kv.Value, p.AskedBy)
	case delaySuffix:
		_ = json.Unmarshal(kv.Value, &p.Holder)
		if p.State == Delayed {
			p.Key = strings.TrimSuffix(string(kv.Key), delaySuffix)
		}
	case "":
		if p.Key != "" && dir == readersDir {
			return // a writer's key among the readers: its other key counts
		}
		p.Key, p.Revision, p.Lease = string(kv.Key), kv.CreateRevision, clientv3.LeaseID(kv.Lease)
		if p.State = Waiting; dir == holdersDir {
			p.State = Holding
		}
		if json.Unmarshal(kv.Value, &p.Holder) != nil || p.Holder.Host == "" {
			p.Value = string(kv.Value)
		}
	}
}

// markHolders sets a lock's waiters to Holding if nobody ahead in their queues excludes them: a lock has no keys for
// holders. Other places have their state already.
func markHolders(places []Place) {
	var taken, written [2]bool // by queue: whether anybody is ahead, and whether an exclusive attempt is
	for i := range places {
		p, free := &places[i], true
		for queue, in := range p.queues() {
			if !in {
				continue
			}
			free = free && !written[queue] && (p.Shared || !taken[queue])
			taken[queue], written[queue] = true, written[queue] || !p.Shared
		}
		isLock := strings.Contains(p.Key, writersDir) || strings.Contains(p.Key, readersDir) || isEtcdLock(*p)
		if p.State == Waiting && free && isLock {
			p.State = Holding
		}
	}
}

// queues reports whether a place is in recipes' queue, and whether it is in the queue of etcd's locks.
func (p *Place) queues() [2]bool {
	if isEtcdLock(*p) {
		return [2]bool{false, true}
	}
	return [2]bool{true, p.Holder.BothLayouts && p.State != Delayed}
}

func rank(p Place) int {
	if p.State == Waiting {
		return 1
	}
	return 0
}

// AskToRelease asks the holder at a place to release what it holds. The holder sees the request by Hold.ReleaseAsked,
// and who asks and why by Hold.Asker; it may refuse. reason has at most MaxReasonBytes. The error is ErrKeyDeleted if
// the hold has ended meanwhile.
func (s *Session) AskToRelease(ctx context.Context, p Place, reason string) error {
	switch {
	case p.State != Holding || p.Revision < 1:
		return fmt.Errorf("recipes: %s holds nothing", strconv.Quote(p.Key))
	case isEtcdLock(p):
		return fmt.Errorf("%w: %s", ErrCannotAsk, strconv.Quote(p.Key))
	case len(reason) > MaxReasonBytes:
		return fmt.Errorf("recipes: reason has %d bytes, at most %d", len(reason), MaxReasonBytes)
	}
	by := s.holder(reason)
	return s.perform(ctx, "ask "+p.Key+" to release", func(ctx context.Context) error {
		return s.retry(ctx, func(ctx context.Context) error { return askToRelease(ctx, s.client, p, by) })
	})
}

// askToRelease puts the request below the holder's key, where the holder watches. The error is ErrKeyDeleted if that
// key is gone.
func askToRelease(ctx context.Context, kv clientv3.KV, p Place, by Holder) error {
	resp, err := kv.Txn(ctx).
		If(createdAt(p.Key, p.Revision)).
		Then(clientv3.OpPut(p.Key+askSuffix, by.String(), clientv3.WithLease(p.Lease))).Commit()
	if errors.Is(err, rpctypes.ErrLeaseNotFound) || err == nil && !resp.Succeeded {
		return ErrKeyDeleted
	}
	return err
}

// Kind is a kind of recipe that has holders and waiters, with the prefix of its keys.
type Kind struct{ Name, Prefix string }

// Kinds returns the kinds that have holders and waiters: lock, semaphore, election and queue, with their default
// prefixes.
func Kinds() []Kind {
	return []Kind{
		{"lock", DefaultLockPrefix}, {"semaphore", DefaultSemaphorePrefix}, {"election", DefaultElectionPrefix}, {"queue", DefaultQueuePrefix},
	}
}

// KindListing lists the holders and waiters of one kind, by name.
type KindListing struct {
	Kind     Kind
	Listings []Listing
}

// ListKinds returns the holders and waiters of the given kinds. Locks and elections with default prefixes include those
// of etcdctl and of etcd's library. ListKinds omits the kinds that the user may not read, and fails if the user may
// read none.
func ListKinds(ctx context.Context, c *clientv3.Client, kinds []Kind) (all []KindListing, err error) {
	var denied error
	locks := sync.OnceValues(func() ([]Listing, error) { return ListLocks(ctx, c) })
	for _, k := range kinds {
		found, err := listKind(ctx, c, k, locks)
		switch {
		case errors.Is(err, rpctypes.ErrPermissionDenied):
			denied = err
		case err != nil:
			return nil, err
		default:
			all = append(all, KindListing{k, found})
		}
	}
	if len(all) == 0 {
		return nil, denied
	}
	return all, nil
}

// listKind reads the holders and waiters of one kind. locks returns the locks of both layouts. etcd's programs queue
// for locks and elections in the same way, but only candidates have a value.
func listKind(ctx context.Context, kv clientv3.KV, k Kind, locks func() ([]Listing, error)) (found []Listing, err error) {
	isLock, isElection := k == Kind{"lock", DefaultLockPrefix}, k == Kind{"election", DefaultElectionPrefix}
	if !isLock {
		found, err = List(ctx, kv, k.Prefix)
	}
	if err != nil || !isLock && !isElection {
		return found, err
	}
	all, err := locks()
	if isElection && errors.Is(err, rpctypes.ErrPermissionDenied) {
		return found, nil
	}
	for _, l := range all {
		if candidates := len(l.Places) > 0 && l.Places[0].Value != ""; candidates == isElection {
			found = append(found, l)
		}
	}
	return found, err
}

// ListBarriers returns the closed barriers below a prefix such as DefaultBarrierPrefix, by name. Each has one place:
// who closed it.
func ListBarriers(ctx context.Context, kv clientv3.KV, prefix string) (all []Listing, err error) {
	kvs, err := keysBelow(ctx, kv, prefix, 0)
	if err != nil {
		return nil, err
	}
	for _, kv := range kvs {
		path, isBarrier := strings.CutSuffix(string(kv.Key), closedKey)
		if place, closed := barrierPlace(kv); isBarrier && closed {
			all = append(all, Listing{Name: nameOf(path[len(prefix)+1:]), Path: path, Places: []Place{place}})
		}
	}
	return all, nil
}
