package harness

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
)

// CheckContent checks that every member has the content from before a move.
func CheckContent(t *testing.T, c *cluster.Cluster, want Content) {
	t.Helper()
	for _, m := range c.Members {
		if diff := cmp.Diff(want, ContentOf(t, m, want.Revision)); diff != "" {
			t.Errorf("content of %s of %s (-before +after):\n%s", m.Name, filepath.Base(m.Program), diff)
		}
	}
}

// Content is the content of a cluster, as clients see it.
type Content struct {
	Revision int64
	Hash     uint32 // of the history that was not compacted
	Keys     []string
	Old      []string           // keys at an earlier revision
	Leases   map[int64][]string // keys by lease
}

// ContentOf returns the content of a member at a revision; 0: the present one.
func ContentOf(t *testing.T, m *cluster.Member, revision int64) Content {
	t.Helper()
	ctx, client := Context(t), NewClient(t, m.ClientURL)
	list := func(revision int64) []string {
		got := Get(t, client, "", clientv3.WithRev(revision), clientv3.WithPrefix())
		keys := make([]string, len(got.Kvs))
		for i, kv := range got.Kvs {
			keys[i] = fmt.Sprintf("%q=%q created %d modified %d version %d lease %x", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
		}
		return keys
	}
	h := Content{Keys: list(revision), Leases: map[int64][]string{}}
	hash, err := client.HashKV(ctx, m.ClientURL, revision)
	testenv.Must(t, err)
	h.Revision, h.Hash = revision, hash.Hash
	if revision == 0 {
		h.Revision = hash.Header.Revision
	}
	if earlier := max(hash.CompactRevision, 0) + 10; earlier < h.Revision {
		h.Old = list(earlier)
	}
	leases, err := client.Leases(ctx)
	testenv.Must(t, err)
	for _, l := range leases.Leases {
		ttl, err := client.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		testenv.Must(t, err)
		for _, key := range ttl.Keys {
			h.Leases[int64(l.ID)] = append(h.Leases[int64(l.ID)], string(key))
		}
		slices.Sort(h.Leases[int64(l.ID)])
		h.Leases[-int64(l.ID)] = []string{(time.Duration(ttl.GrantedTTL) * time.Second).String()}
	}
	return h
}
