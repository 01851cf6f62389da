package admin

import (
	"context"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/scan"
)

// listingsFunc makes the listings of one name from the sorted keys below its path.
type listingsFunc func(path string, kvs []*mvccpb.KeyValue) []listing

func (r lister) listBarriers(ctx context.Context, prefix string, listingsOf listingsFunc) (all []listing, err error) {
	kvs, _, err := r.KeysBelow(ctx, prefix)
	if err != nil {
		return nil, err
	}
	for path, kvs := range scan.Directories(prefix+"/", kvs) {
		all = append(all, listingsOf(path, kvs)...)
	}
	return all, nil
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

func closedBarrierListings(path string, kvs []*mvccpb.KeyValue) []listing {
	place, closed := places.OfBarrier(keyIn(kvs, path+keys.Closed))
	if !closed {
		return nil
	}
	return []listing{{Name: keys.Name(path), Path: path, Places: []places.Place{place}}}
}

// roundListings leaves out broken rounds: their parties are about to leave, and nobody waits for them.
func roundListings(path string, kvs []*mvccpb.KeyValue) (rounds []listing) {
	gathering := keyIn(kvs, path+keys.Round)
	parties, err := strconv.ParseInt(string(gathering.GetValue()), 10, 64)
	isGathering := func(dir string) bool { return err == nil && dir+"/" == keys.RoundDir(path, gathering.CreateRevision) }

	for dir, kvs := range scan.Directories(path+keys.RoundsDir, kvs) {
		round := listing{Name: keys.Name(path), Path: dir}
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
			party := places.At(kv, places.Waiting)
			party.Holder = entry.Holder
			switch {
			case !isGathering(dir):
				party.State = places.Holding
			case keys.Entered(gathering) == parties && kv.Version < entry.ConfirmedVersion():
				party.State = places.Unknown
			}
			round.Places = append(round.Places, party)
		}

		if len(round.Places) > 0 {
			places.Sort(round.Places)
			rounds = append(rounds, round)
		}
	}
	return rounds
}

func latchListings(path string, kvs []*mvccpb.KeyValue) []listing {
	count, err := keys.ParseCount(keyIn(kvs, path+keys.Count))
	if err != nil {
		return nil // it is not set, or the key is another program's
	}

	latch := listing{Name: keys.Name(path), Path: path, Limit: new(int64(count)), Places: []places.Place{}}
	for _, kv := range kvs {
		if id, isDone := strings.CutPrefix(string(kv.Key), path+keys.DoneDir); isDone {
			latch.Places = append(latch.Places, places.Place{Key: string(kv.Key), Revision: kv.CreateRevision, State: string(recipes.Released), Value: keys.Unescape(id)})
		}
	}
	return []listing{latch}
}
