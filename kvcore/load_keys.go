package kvcore

import (
	"cmp"
	"runtime"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/internal/index"
	"github.com/coordd/coordd/kvcore/lease"
)

const (
	// loadedParts is the maximum number of parts per CPU. Several parts balance the
	// load, because a compaction leaves many records in some parts and few in others.
	loadedParts = 8
	// partRevisions is the number of revisions below which a part is not split.
	partRevisions = 10_000
)

// loadKeys reads all records. Each CPU reads one part of the revisions at a time.
func loadKeys(st *loaded, r *backend.Reader) error {
	cpus := runtime.GOMAXPROCS(0)
	bounds := partition(r, loadedParts*cpus)
	loaders := make([]keyLoader, min(cpus, len(bounds)-1))
	var next atomic.Int64 // number of the part taken last
	var g errgroup.Group
	for i := range loaders {
		l := &loaders[i]
		l.leased = map[string]attachment{}
		g.Go(func() error {
			for part := next.Add(1); part < int64(len(bounds)); part = next.Add(1) {
				for k, v := range r.Ascend(backend.Key, bounds[part-1], bounds[part]) {
					if err := l.load(k, v); err != nil {
						return err
					}
				}
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	st.revision = max(1, st.compact)
	var all index.Loader
	for i := range loaders {
		all.Join(&loaders[i].keys)
		st.revision = max(st.revision, loaders[i].revision)
	}
	st.tree = all.Tree()
	live := st.tree.Snapshot()
	st.attached = map[string]lease.ID{}
	for i := range loaders {
		for key, a := range loaders[i].leased {
			if k, ok := live.Get([]byte(key), st.revision); ok && k.Modified == a.at {
				st.attached[key] = a.lease
			}
		}
	}
	return nil
}

// partition splits bucket key into parts that span about equally many revisions. It leaves out
// ranges without records, such as those that a restore has skipped. It returns the borders of
// the parts; the first and the last one are nil.
func partition(r *backend.Reader, maxParts int) (bounds [][]byte) {
	type part struct{ first, last int64 }
	byWidth := func(a, b part) int { return cmp.Compare(a.last-a.first, b.last-b.first) }

	parts := []part{{1, lastRevision(r)}}
	for len(parts) < maxParts {
		widest := slices.MaxFunc(parts, byWidth)
		if widest.last-widest.first < partRevisions {
			break
		}

		i, middle := slices.Index(parts, widest), widest.first+(widest.last-widest.first)/2
		parts[i].first = middle
		if last := lastRevisionBefore(r, revisionKey(middle)); last >= widest.first {
			parts = slices.Insert(parts, i, part{widest.first, last})
		}
	}

	bounds = make([][]byte, len(parts)+1)
	for i := 1; i < len(parts); i++ {
		bounds[i] = revisionKey(parts[i].first)
	}
	return bounds
}

// keyLoader loads the parts that one goroutine reads.
type keyLoader struct {
	keys     index.Loader
	revision int64                 // highest revision loaded
	leased   map[string]attachment // newest put with a lease, by key; the key may have changed since
}

// attachment is a put with a lease.
type attachment struct {
	at    index.Revision
	lease lease.ID
}

func (l *keyLoader) load(k, v []byte) error {
	var r storedRecord
	if err := r.parse(k, v); err != nil {
		return err
	}
	l.keys.Add(r.kv.Key, len(r.kv.Value), r.rev, r.kv.CreateRevision, r.kv.Version, r.tombstone)
	l.revision = max(l.revision, r.rev.Main)
	if r.kv.Lease != 0 && !r.tombstone {
		l.leased[string(r.kv.Key)] = attachment{r.rev, lease.ID(r.kv.Lease)}
	}
	return nil
}
