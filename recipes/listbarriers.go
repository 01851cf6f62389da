package recipes

import (
	"context"
	"iter"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// ListBarriers returns the closed barriers below a prefix such as DefaultBarrierPrefix, by name. Each has one place:
// who closed it.
func ListBarriers(ctx context.Context, kv clientv3.KV, prefix string) (all []Listing, err error) {
	return newLister(ctx, kv).listBarriers(ctx, prefix, closedBarrierListings)
}

// listingsFunc makes the listings of one name from the sorted keys below its path.
type listingsFunc func(path string, kvs []*mvccpb.KeyValue) []Listing

// barrierListings has the kinds that make programs wait without granting anything.
var barrierListings = map[string]listingsFunc{
	barrierKind:       closedBarrierListings,
	doubleBarrierKind: roundListings,
	latchKind:         latchListings,
}

func (r *lister) listBarriers(ctx context.Context, prefix string, listingsOf listingsFunc) (all []Listing, err error) {
	kvs, _, err := r.keysBelow(ctx, prefix)
	if err != nil {
		return nil, err
	}
	for path, kvs := range directories(prefix+"/", kvs) {
		all = append(all, listingsOf(path, kvs)...)
	}
	return all, nil
}

// directories groups sorted keys by the directory that follows a parent. It yields the paths without their last slash, and
// skips the keys that are in no such directory.
func directories(parent string, kvs []*mvccpb.KeyValue) iter.Seq2[string, []*mvccpb.KeyValue] {
	return func(yield func(string, []*mvccpb.KeyValue) bool) {
		for first, end := 0, 1; first < len(kvs); first, end = end, end+1 {
			rest, isBelow := strings.CutPrefix(string(kvs[first].Key), parent)
			name, _, isDirectory := strings.Cut(rest, "/")
			if !isBelow || !isDirectory {
				continue
			}

			path := parent + name
			for end < len(kvs) && strings.HasPrefix(string(kvs[end].Key), path+"/") {
				end++
			}
			if !yield(path, kvs[first:end]) {
				return
			}
		}
	}
}

// keyIn returns the key with this name, or nil.
func keyIn(kvs []*mvccpb.KeyValue, key string) *mvccpb.KeyValue {
	for _, kv := range kvs {
		if string(kv.Key) == key {
			return kv
		}
	}
	return nil
}

func closedBarrierListings(path string, kvs []*mvccpb.KeyValue) []Listing {
	kv := keyIn(kvs, path+keys.Closed)
	if kv == nil {
		return nil
	}
	place, closed := barrierPlace(kv)
	if !closed {
		return nil
	}
	return []Listing{{Name: keys.Name(path), Path: path, Places: []Place{place}}}
}

// roundListings leaves out broken rounds: their parties are about to leave, and nobody waits for them.
func roundListings(path string, kvs []*mvccpb.KeyValue) (rounds []Listing) {
	gathering := keyIn(kvs, path+keys.Round)
	parties, err := strconv.ParseInt(string(gathering.GetValue()), 10, 64)
	isGathering := func(dir string) bool { return err == nil && dir+"/" == keys.RoundDir(path, gathering.CreateRevision) }

	for dir, kvs := range directories(path+keys.RoundsDir, kvs) {
		round := Listing{Name: keys.Name(path), Path: dir}
		switch {
		case isGathering(dir):
			round.Limit = &parties
		case string(keyIn(kvs, dir+"/"+keys.Outcome).GetValue()) != keys.RoundReady:
			continue
		}

		for _, kv := range kvs {
			if !strings.HasPrefix(string(kv.Key), dir+"/"+keys.PartiesDir) {
				continue
			}
			entry := keys.ParsePartyValue(kv)
			party := Place{
				Key: string(kv.Key), Revision: kv.CreateRevision, Lease: clientv3.LeaseID(kv.Lease), State: Waiting,
				Holder: Holder(entry.Holder), order: kv.CreateRevision,
			}
			switch {
			case !isGathering(dir):
				party.State = Holding
			case keys.Entered(gathering) == parties && kv.Version < entry.ConfirmedVersion():
				party.State = Unknown
			}
			round.Places = append(round.Places, party)
		}

		if len(round.Places) > 0 {
			sortPlaces(round.Places)
			rounds = append(rounds, round)
		}
	}
	return rounds
}

func latchListings(path string, kvs []*mvccpb.KeyValue) []Listing {
	count, err := parseLatchCount(keyIn(kvs, path+keys.Count))
	if err != nil {
		return nil // it is not set, or the key is another program's
	}

	latch := Listing{Name: keys.Name(path), Path: path, Limit: new(int64(count)), Places: []Place{}}
	for _, kv := range kvs {
		if id, isDone := strings.CutPrefix(string(kv.Key), path+keys.DoneDir); isDone {
			latch.Places = append(latch.Places, Place{Key: string(kv.Key), Revision: kv.CreateRevision, State: Released, Value: keys.Unescape(id)})
		}
	}
	return []Listing{latch}
}
