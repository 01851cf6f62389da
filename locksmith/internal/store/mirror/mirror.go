// Package mirror keeps a local copy of keys for a program that reads them again and again. It lists each range when it is
// first read, and then follows it with a watch. So the cost for the store depends on the changes, and not on the number of keys.
//
// A copy is consistent, but may be behind the store. It proves nothing, and its client refuses writes.
package mirror

import (
	"context"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/store/continuity"
)

const (
	// DefaultMaxAge suits a program that acts on what it reads.
	DefaultMaxAge = 15 * time.Second
	// StandbyMaxAge suits thousands that wait for the same key to vanish, if it is enough that one of them notices.
	StandbyMaxAge = 3 * time.Minute

	// catchUpTime is how long the watch may take to deliver what a read has shown.
	catchUpTime = 2 * time.Second
)

// Config describes a mirror.
type Config struct {
	Store *clientv3.Client
	// Read executes reads at one revision, linearizably.
	Read func(context.Context, ...clientv3.Op) (*clientv3.TxnResponse, error)
	// Keys is a read of the keys that the mirror follows.
	Keys clientv3.Op
	// Triggers are reads of keys that rarely change. When one does, the mirror starts again. So it can also copy
	// keys outside of Keys, if those change only together with a trigger.
	Triggers []clientv3.Op
	// MaxAge is how long Sync relies on the watch alone. A member that is behind sends no events, and no error either.
	MaxAge time.Duration
}

// Mirror is a copy of keys at one revision. Only one goroutine may use it and its client.
type Mirror struct {
	config Config
	client *clientv3.Client

	feed     *feed     // nil: the mirror has not started
	verified time.Time // when the copy was last known to be current

	continuity continuity.Tracker
	triggers   continuity.Stamp

	cluster  uint64
	revision int64
	count    int64 // of all keys in config.Keys, listed or not
	spans    []*span
}

// New returns a mirror that starts with its first Sync. The caller stops it.
func New(c Config) *Mirror {
	m := &Mirror{config: c, client: clientv3.NewCtxClient(context.Background())}
	m.client.KV = clientv3.NewKVFromKVClient(server{mirror: m}, nil)
	return m
}

// Client returns a client whose transactions read the copy.
func (m *Mirror) Client() *clientv3.Client { return m.client }

// Len returns how many keys the mirror follows.
func (m *Mirror) Len() int64 { return m.count }

// Revision returns the revision of the copy. It changes with each change of the keys, and seldom without one.
func (m *Mirror) Revision() int64 { return m.revision }

// Stop ends the watch and drops the copy. The next Sync starts again.
func (m *Mirror) Stop() {
	if m.feed != nil {
		m.feed.stop()
	}
	m.feed, m.spans = nil, nil
}

// Expire makes the next Sync ask the store, so that the copy has all earlier writes.
func (m *Mirror) Expire() { m.verified = time.Time{} }

// Sync brings the copy up to date. If it succeeds, the copy has all writes that are older than MaxAge. It drops the ranges
// that nobody has read since the last call.
func (m *Mirror) Sync(ctx context.Context, now time.Time) error {
	m.spans = slices.DeleteFunc(m.spans, func(s *span) bool { return !s.isUsed })
	for _, s := range m.spans {
		s.isUsed = false
	}
	if m.advance() && now.Sub(m.verified).Abs() < m.config.MaxAge {
		return nil
	}
	if err := m.verify(ctx); err != nil {
		return err
	}
	m.verified = now
	return nil
}

// Wait returns when the next Sync has news, or after a timeout.
func (m *Mirror) Wait(ctx context.Context, timeout time.Duration) {
	var news <-chan struct{}
	if m.feed != nil {
		news = m.feed.news
	}
	select {
	case <-news:
	case <-time.After(timeout):
	case <-ctx.Done():
	}
}

// verify compares the copy with the store, and starts again unless they agree.
func (m *Mirror) verify(ctx context.Context) error {
	sent := time.Now()
	reads := append([]clientv3.Op{continuity.Newest(m.config.Keys, m.revision)}, continuity.StampReads(m.config.Triggers...)...)
	resp, err := m.config.Read(ctx, reads...)
	m.continuity.Observe(sent, resp, err)
	if err != nil {
		m.Stop() // the store may come back with older data
		return err
	}
	keys, revision := resp.Responses[0].GetResponseRange(), resp.Header.Revision
	triggers := m.continuity.Stamp(resp.Responses[1:])
	if !triggers.Matches(m.triggers) || revision < m.revision {
		m.Stop()
	}
	m.triggers = triggers

	// Other keys raise the store's revision too. A copy that has the last put, and no key too many, lacks nothing.
	isCurrent := func() bool {
		hasPuts := len(keys.Kvs) == 0 || keys.Kvs[0].ModRevision <= m.revision
		return m.revision > revision || hasPuts && m.count == keys.Count
	}
	if m.catchUp(ctx, isCurrent) {
		m.revision = max(m.revision, revision)
		return nil
	}
	m.Stop()
	m.cluster, m.revision, m.count = resp.Header.ClusterId, revision, keys.Count
	m.feed = startFeed(&m.config, revision)
	return nil
}

// catchUp applies events until the copy is current, and reports whether it has become so.
func (m *Mirror) catchUp(ctx context.Context, isCurrent func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, catchUpTime)
	defer cancel()
	for m.advance() {
		if isCurrent() {
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		m.Wait(ctx, catchUpTime)
	}
	return false
}

// advance applies the events that have arrived. It returns false if the mirror must start again.
func (m *Mirror) advance() bool {
	if m.feed == nil {
		return false
	}
	events, isIntact := m.feed.take()
	from := m.revision
	for _, e := range events {
		if e.Kv.ModRevision > from { // verify may have passed a key that came and went
			m.apply(e)
		}
	}
	return isIntact
}

func (m *Mirror) apply(e *clientv3.Event) {
	m.revision = e.Kv.ModRevision
	switch {
	case e.Type == clientv3.EventTypeDelete:
		m.count--
	case e.IsCreate():
		m.count++
	}
	for _, s := range m.spans {
		s.apply(e)
	}
}

const pageSize = 1000 // keys

// get returns the keys of [from, end). It lists them if the copy does not have that range. Do not change the result.
func (m *Mirror) get(ctx context.Context, from, end string) ([]*mvccpb.KeyValue, error) {
	i := slices.IndexFunc(m.spans, func(s *span) bool { return s.from <= from && end <= s.end })
	if i < 0 {
		i, m.spans = len(m.spans), append(m.spans, &span{from: from, next: from, end: end})
	}
	s := m.spans[i]
	s.isUsed = true
	for s.next < s.end { // after a timeout, the next read continues here
		resp, err := m.config.Read(ctx, clientv3.OpGet(s.next, clientv3.WithRange(s.end), clientv3.WithLimit(pageSize), clientv3.WithRev(m.revision)))
		if err != nil {
			return nil, err
		}
		page := resp.Responses[0].GetResponseRange()
		s.kvs, s.next = append(s.kvs, page.Kvs...), s.end
		if page.More {
			s.next = successor(page.Kvs[len(page.Kvs)-1].Key)
		}
	}
	return s.between(from, end), nil
}

// successor returns the first key after another one.
func successor(key []byte) string { return string(key) + "\x00" }
