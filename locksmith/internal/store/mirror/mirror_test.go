package mirror

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/coordtest"
)

// world has a mirror of the keys below "k/", with the trigger "trigger".
type world struct {
	*testing.T
	store    *coordtest.Client
	mirror   *Mirror
	requests int
}

func inWorld(t *testing.T, test func(*world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, store: coordtest.Start(t).NewClient(t)}
		w.mirror = New(Config{
			Store: w.store.Client, Keys: clientv3.OpGet("k/", clientv3.WithPrefix()), Triggers: []clientv3.Op{clientv3.OpGet("trigger")}, MaxAge: DefaultMaxAge,
			Read: func(ctx context.Context, reads ...clientv3.Op) (*clientv3.TxnResponse, error) {
				w.requests++
				return w.store.Txn(ctx).Then(reads...).Commit()
			},
		})
		defer w.mirror.Stop()
		test(w)
	})
}

func (w *world) write(ops ...clientv3.Op) (revision int64) {
	w.Helper()
	resp, err := w.store.Txn(w.Context()).Then(ops...).Commit()
	testenv.Must(w, err)
	return resp.Header.Revision
}

// sync lets the events arrive first.
func (w *world) sync() {
	w.Helper()
	time.Sleep(200 * time.Millisecond)
	testenv.Must(w, w.mirror.Sync(w.Context(), time.Now()))
}

func (w *world) wantValues(prefix, want string) {
	w.Helper()
	resp, err := w.mirror.Client().Txn(w.Context()).Then(clientv3.OpGet(prefix, clientv3.WithPrefix())).Commit()
	testenv.Must(w, err)
	var got []string
	for _, kv := range resp.Responses[0].GetResponseRange().Kvs {
		got = append(got, string(kv.Value))
	}
	if strings.Join(got, " ") != want {
		w.Errorf("the copy has %q below %s, want %q", got, prefix, want)
	}
}

// TestAnswersLikeTheStore compares each answer with the store's at the revision of the copy, whether that is current or not.
func TestAnswersLikeTheStore(t *testing.T) {
	inWorld(t, func(w *world) {
		rng := rand.New(rand.NewPCG(1, 0))
		someKey := func() string { return fmt.Sprintf("%c/%d/%d", "kkko"[rng.IntN(4)], rng.IntN(3), rng.IntN(5)) }
		prefix, newest := clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend)
		w.sync()
		feed := w.mirror.feed
		for step := range 1000 {
			key := someKey()
			switch rng.IntN(12) {
			case 0:
				w.write(clientv3.OpDelete(key[:4], prefix))
			case 1:
				w.write(clientv3.OpDelete(key))
			case 2:
				w.sync()
			case 3:
				w.mirror.Expire()
				testenv.Must(w, w.mirror.Sync(w.Context(), time.Now()))
			default:
				w.write(clientv3.OpPut(key, fmt.Sprint(step)), clientv3.OpPut(key+"b", ""))
			}
			key = "k" + someKey()[1:2+rng.IntN(4)]
			options := [][]clientv3.OpOption{
				{}, {prefix}, {prefix, clientv3.WithLimit(3)}, {prefix, clientv3.WithCountOnly()}, {prefix, newest, clientv3.WithLimit(3)},
			}[rng.IntN(5)]
			copied, err := w.mirror.Client().Txn(w.Context()).Then(clientv3.OpGet(key, options...)).Commit()
			testenv.Must(w, err)
			stored, err := w.store.Txn(w.Context()).Then(clientv3.OpGet(key, append(options, clientv3.WithRev(copied.Header.Revision))...)).Commit()
			testenv.Must(w, err)
			got, want := copied.Responses[0].GetResponseRange(), stored.Responses[0].GetResponseRange()
			if want.Header = nil; !proto.Equal(got, want) {
				w.Fatalf("step %d: the copy answers %v, the store %v", step, got, want)
			}
		}
		if w.mirror.feed != feed {
			w.Error("the mirror has left a healthy watch")
		}
	})
}

func TestListsOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		for i := range pageSize + 1 {
			w.write(clientv3.OpPut(fmt.Sprint("k/", i), "old"))
		}
		w.sync()
		all := strings.Repeat("old ", pageSize+1)
		w.wantValues("k/", strings.TrimSpace(all))
		w.requests = 0
		w.write(clientv3.OpPut("k/z", "new"))
		w.sync()
		w.wantValues("k/", all+"new")
		if w.requests != 0 || w.mirror.Len() != pageSize+2 {
			w.Errorf("after %d requests, the mirror counts %d keys", w.requests, w.mirror.Len())
		}
	})
}

func TestTriggerRenewsOtherKeys(t *testing.T) {
	inWorld(t, func(w *world) {
		w.sync()
		w.wantValues("other", "")
		w.write(clientv3.OpPut("other", "new"), clientv3.OpPut("trigger", ""))
		w.sync()
		w.wantValues("other", "new")
	})
}

func TestListsAfterACompaction(t *testing.T) {
	inWorld(t, func(w *world) {
		w.sync()
		_, err := w.store.Compact(w.Context(), w.write(clientv3.OpPut("k/a", "new")))
		testenv.Must(w, err)
		w.wantValues("k/", "new")
	})
}

// laggingWatcher is a member that sends no events on the client's first stream.
type laggingWatcher struct {
	clientv3.Watcher
	first atomic.Value // its metadata
}

func (l *laggingWatcher) Watch(ctx context.Context, key string, options ...clientv3.OpOption) clientv3.WatchChan {
	md, _ := metadata.FromOutgoingContext(ctx)
	stream := fmt.Sprint(map[string][]string(md))
	if l.first.CompareAndSwap(nil, stream); l.first.Load() == stream {
		return l.Watcher.Watch(ctx, "nothing")
	}
	return l.Watcher.Watch(ctx, key, options...)
}

func TestLeavesAMemberThatLags(t *testing.T) {
	for want, missed := range map[string]clientv3.Op{"changed": clientv3.OpPut("k/a", "changed"), "": clientv3.OpDelete("k/a")} {
		t.Run(want, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.store.Watcher = &laggingWatcher{Watcher: w.store.Watcher}
				w.write(clientv3.OpPut("k/a", "old"))
				w.sync()
				w.write(missed)
				w.sync()
				w.wantValues("k/", "old")
				time.Sleep(DefaultMaxAge)
				w.sync()
				w.wantValues("k/", want)
				w.write(clientv3.OpPut("k/a", "new"))
				w.sync()
				w.wantValues("k/", "new")
			})
		})
	}
}

func TestReportsAnOutage(t *testing.T) {
	inWorld(t, func(w *world) {
		w.sync()
		w.store.Partition()
		defer w.store.Heal()
		time.Sleep(DefaultMaxAge)
		ctx, cancel := context.WithTimeout(w.Context(), time.Second)
		defer cancel()
		if err := w.mirror.Sync(ctx, time.Now()); err == nil {
			w.Error("a mirror without a store passes for current")
		}
	})
}

func TestRefusesAllButPlainReads(t *testing.T) {
	inWorld(t, func(w *world) {
		w.sync()
		begin := func() clientv3.Txn { return w.mirror.Client().Txn(w.Context()) }
		for name, txn := range map[string]clientv3.Txn{
			"a put":       begin().Then(clientv3.OpPut("k/a", "")),
			"a condition": begin().If(clientv3.Compare(clientv3.Version("k/a"), "=", 1)).Then(clientv3.OpGet("k/a")),
			"a filter":    begin().Then(clientv3.OpGet("k/a", clientv3.WithMaxCreateRev(1))),
			"a revision":  begin().Then(clientv3.OpGet("k/a", clientv3.WithRev(99))),
		} {
			if _, err := txn.Commit(); err == nil {
				w.Errorf("the copy accepts %s", name)
			}
		}
	})
}
