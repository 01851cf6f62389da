package recipes

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// ownEpoch returns a part of the store with a separate epoch, because all tests share the store's epoch.
func ownEpoch(f *fixture) clientv3.KV { return namespace.NewKV(f.client.KV, f.options.Prefix) }

func putEpoch(t *testing.T, kv clientv3.KV, value string) {
	t.Helper()
	if _, err := kv.Put(t.Context(), EpochKey, value); err != nil {
		t.Fatal(err)
	}
}

func TestEpochIsZeroUntilBumped(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		kv, t := ownEpoch(f), f.T
		if epoch, rev, err := Tools.ReadEpoch(t.Context(), kv); epoch != 0 || rev != 0 || err != nil {
			t.Fatalf("ReadEpoch of an empty store = %d, %d, %v", epoch, rev, err)
		}
		before := uint64(time.Now().UnixMicro())
		bumped, err := Tools.BumpEpoch(t.Context(), kv)
		if err != nil || bumped < before {
			t.Fatalf("BumpEpoch = %d, want at least %d: %v", bumped, before, err)
		}
		epoch, rev, err := Tools.ReadEpoch(t.Context(), kv)
		if err != nil || epoch != bumped || rev == 0 {
			t.Fatalf("ReadEpoch = %d, %d, %v; want epoch %d", epoch, rev, err, bumped)
		}
	})
}

func TestEpochNeverGoesBack(t *testing.T) {
	f := newFixture(t)
	kv := ownEpoch(f)
	putEpoch(t, kv, "9999999999999999") // written by a clock that was ahead
	for want := uint64(10000000000000000); want < 10000000000000003; want++ {
		if got, err := Tools.BumpEpoch(t.Context(), kv); got != want || err != nil {
			t.Errorf("BumpEpoch = %d, %v; want %d", got, err, want)
		}
	}
}

func TestEachBumpRaises(t *testing.T) {
	f := newFixture(t)
	kv := ownEpoch(f)
	var epochs sync.Map
	var running sync.WaitGroup
	for range 8 {
		running.Go(func() {
			epoch, err := Tools.BumpEpoch(t.Context(), kv)
			if _, twice := epochs.LoadOrStore(epoch, true); twice || err != nil {
				t.Errorf("BumpEpoch = %d, returned twice: %t, %v", epoch, twice, err)
			}
		})
	}
	running.Wait()
}

func TestGarbageIsNoEpoch(t *testing.T) {
	f := newFixture(t)
	kv := ownEpoch(f)
	for _, value := range []string{"", "-1", "1.5", "0x10", " 7", "18446744073709551616"} {
		putEpoch(t, kv, value)
		if epoch, _, err := Tools.ReadEpoch(t.Context(), kv); err == nil || !strings.Contains(err.Error(), EpochKey) {
			t.Errorf("ReadEpoch of %.20q = %d, %v, want an error with the key", value, epoch, err)
		}
		if epoch, err := Tools.BumpEpoch(t.Context(), kv); err == nil {
			t.Errorf("BumpEpoch of %.20q = %d, want an error", value, epoch)
		}
	}
	putEpoch(t, kv, "18446744073709551615")
	if epoch, err := Tools.BumpEpoch(t.Context(), kv); err == nil {
		t.Errorf("BumpEpoch of the largest epoch = %d, want an error", epoch)
	}
}

func TestReadEpochEndsWithItsContext(t *testing.T) {
	f := newFixture(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := Tools.ReadEpoch(ctx, f.client); !errors.Is(err, context.Canceled) {
		t.Errorf("ReadEpoch = %v, want %v", err, context.Canceled)
	}
}

// inNamespace returns a client for a key prefix that only this test uses.
func (f *fixture) inNamespace() *clientv3.Client {
	c := dial(f, f.client.Endpoints()[0])
	prefix := f.Name() + keys.NewAttempt()
	c.KV, c.Watcher, c.Lease = namespace.NewKV(c.KV, prefix), namespace.NewWatcher(c.Watcher, prefix), namespace.NewLease(c.Lease, prefix)
	return c
}

// A restore raises only existing epochs, so the first session of a namespace creates one. That would end sessions that
// began without an epoch, so none is created while one of them holds something.
func TestSessionBeginsTheEpochOfItsNamespace(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx, before := f.Context(), uint64(time.Now().UnixMicro())
		s := openSession(f.T, f.inNamespace(), 60)
		if epoch, _, err := Tools.ReadEpoch(ctx, s.client); epoch < before || epoch != s.epoch.Number || err != nil {
			f.Errorf("the epoch is %d, the session's %d, want both at least %d: %v", epoch, s.epoch.Number, before, err)
		}
		if epoch := f.lock(f.mutex(openSession(f.T, s.client, 60), "one")).Token().Fields().Epoch; epoch != s.epoch.Number {
			f.Errorf("the next session has epoch %d, want %d", epoch, s.epoch.Number)
		}

		c := f.inNamespace() // used by programs that create no epoch
		lease, err := c.Grant(ctx, 60)
		if err != nil {
			f.Fatal(err)
		}
		if _, err := c.Put(ctx, DefaultLockPrefix+"/one"+keys.WritersDir+keys.NewAttempt(), "", clientv3.WithLease(lease.ID)); err != nil {
			f.Fatal(err)
		}
		openSession(f.T, c, 60)
		if _, revision, err := Tools.ReadEpoch(ctx, c); revision != 0 || err != nil {
			f.Errorf("a session created an epoch at revision %d despite a holder: %v", revision, err)
		}
	})
}

// After a restore on etcd an operator raises the epoch once, for all clients.
func TestBumpRaisesTheEpochsOfNamespaces(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		s, ctx := openSession(f.T, f.inNamespace(), 60), f.Context()
		note := "note" + EpochKey
		if _, err := f.client.Put(ctx, note, "of somebody else"); err != nil {
			f.Fatal(err)
		}
		if _, err := Tools.BumpEpoch(ctx, f.client); err != nil {
			f.Fatal(err)
		}
		<-s.Context().Done()
		if err := s.Valid(); !errors.Is(err, ErrEpochChanged) {
			f.Errorf("the session of the namespace ended with %v", err)
		}
		if found, err := f.client.Get(ctx, note); err != nil || string(found.Kvs[0].Value) != "of somebody else" {
			f.Errorf("BumpEpoch changed a key of another program: %v, %v", found, err)
		}
	})
}
