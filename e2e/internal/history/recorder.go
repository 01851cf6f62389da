package history

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/retry"
)

// resumeDelay is the pause before a broken watch is restarted.
const resumeDelay = 50 * time.Millisecond

// Recorder records the changes of the store from its start. The record is complete up to Revision,
// even if members and connections fail. It is safe for concurrent use.
type Recorder struct {
	cancel context.CancelFunc

	mu       sync.Mutex
	changed  sync.Cond // uses mu; signals new events or the end of the recording
	events   []Event
	revision int64 // events contains all changes up to it
	err      error // why the recording has ended
}

// Record starts to record all keys with this prefix, "" for all. The recording ends when ctx ends
// or Stop is called.
func Record(ctx context.Context, client *clientv3.Client, prefix string) (*Recorder, error) {
	present, err := client.Get(ctx, "history", clientv3.WithCountOnly())
	if err != nil {
		return nil, fmt.Errorf("history: read the present revision: %w", err)
	}
	return RecordAfter(ctx, client, prefix, present.Header.Revision), nil
}

// RecordAfter is like [Record], but begins after a revision, which may be in the past.
func RecordAfter(ctx context.Context, client *clientv3.Client, prefix string, revision int64) *Recorder {
	ctx, cancel := context.WithCancel(ctx)
	r := &Recorder{cancel: cancel, revision: revision}
	r.changed.L = &r.mu
	go func() {
		var err error
		for err == nil {
			err = r.follow(ctx, client, prefix)
		}
		r.change(func() { r.err = err })
	}()
	return r
}

// follow watches until the watch breaks, and then pauses. It returns only permanent errors.
func (r *Recorder) follow(ctx context.Context, client *clientv3.Client, prefix string) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	from := r.Revision() + 1
	for resp := range client.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithRev(from)) {
		if resp.CompactRevision != 0 {
			return fmt.Errorf("history: revisions from %d were compacted at %d", from, resp.CompactRevision)
		}
		r.change(func() {
			for _, ev := range resp.Events {
				r.events, r.revision = append(r.events, EventOf(ev)), max(r.revision, ev.Kv.ModRevision)
			}
			if resp.Err() == nil && resp.IsProgressNotify() {
				r.revision = max(r.revision, resp.Header.Revision)
			}
		})
	}
	retry.Sleep(ctx, resumeDelay)
	return context.Cause(ctx)
}

func (r *Recorder) change(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
	r.changed.Broadcast()
}

// Revision returns the revision up to which the record is complete.
func (r *Recorder) Revision() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.revision
}

// Until waits until the record is complete up to a revision, and returns the events from the start
// to there. The revision must be that of a change of a key with the prefix.
func (r *Recorder) Until(revision int64) ([]Event, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.revision < revision && r.err == nil {
		r.changed.Wait()
	}
	if r.revision < revision {
		return nil, errors.Join(fmt.Errorf("history: known up to %d only, not to %d", r.revision, revision), r.err)
	}
	n := len(r.events)
	for n > 0 && r.events[n-1].Revision > revision {
		n--
	}
	return r.events[:n:n], nil
}

// Stop ends the recording. Results of earlier calls of Until remain valid.
func (r *Recorder) Stop() { r.cancel() }
