package play

import (
	"context"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	writerCount   = 3
	writeInterval = 80 * time.Millisecond
	writeTimeout  = time.Second
)

// outcome is what a client knows about the result of its write.
type outcome int

const (
	acknowledged outcome = iota // stored; survives the loss of a minority of the members
	refused                     // not stored
	unknown                     // no response: it may be stored or not
)

// WritesView is what the page shows about the writers.
type WritesView struct {
	Now   [3]int `json:"now"`   // since the last moment, by outcome
	Total [3]int `json:"total"` // since the start
	Since int64  `json:"since"` // milliseconds since the last acknowledged write
	Gap   int64  `json:"gap"`   // longest gap between acknowledged writes that ended since the last moment
	// Later reads have shown that this many unknown writes were stored (Found) or not (Lost).
	Found int `json:"found"`
	Lost  int `json:"lost"`
}

// writer is a client that writes continuously. It writes to its own key only, so the key's version shows how many of its
// writes were stored.
type writer struct {
	*Playground
	client *clientv3.Client // connected to one member at a time
	key    string

	stored  int64 // last known version of the key
	unknown int   // writes without a response since then
}

// run writes until the playground ends. It begins with the given member.
func (w *writer) run(member int) {
	defer w.client.Close()
	o, answer := refused, (*clientv3.PutResponse)(nil)
	for n := 1; w.ctx.Err() == nil; n++ {
		if o != acknowledged { // another member may respond
			all := w.endpoints()
			w.client.SetEndpoints(all[member%len(all)])
			member++
		}
		attempt, cancel := context.WithTimeout(w.ctx, writeTimeout)
		o, answer = w.write(attempt, strconv.Itoa(n))
		cancel()
		if w.ctx.Err() == nil {
			w.count(o, answer, time.Now())
		}
		retry.Sleep(w.ctx, writeInterval)
	}
}

// write sends a write if it can connect.
func (w *writer) write(ctx context.Context, value string) (outcome, *clientv3.PutResponse) {
	if !connected(ctx, w.client.ActiveConnection()) {
		return refused, nil
	}
	answer, err := w.client.Put(ctx, w.key, value, clientv3.WithPrevKV())
	return outcomeOf(err), answer
}

func connected(ctx context.Context, conn *grpc.ClientConn) bool {
	conn.Connect()
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		if state == connectivity.TransientFailure || !conn.WaitForStateChange(ctx, state) {
			return false
		}
	}
	return true
}

// count records the outcome of a write. An acknowledged write shows how many unknown writes before it were stored.
func (w *writer) count(o outcome, answer *clientv3.PutResponse, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if o != acknowledged && w.lastWrite.IsZero() {
		return // the members are still starting
	}
	w.now.Writes.Now[o]++
	w.now.Writes.Total[o]++
	if o == unknown {
		w.unknown++
	}
	if o != acknowledged {
		return
	}
	version := answer.PrevKv.GetVersion()
	// A write that counts as lost may still arrive from a member that was frozen. Another client may write to the key.
	found := int(max(version-w.stored, 0))
	w.now.Writes.Found += found
	w.now.Writes.Lost = max(w.now.Writes.Lost+w.unknown-found, 0)
	w.stored, w.unknown = version+1, 0
	if !w.lastWrite.IsZero() {
		w.now.Writes.Gap = max(w.now.Writes.Gap, now.Sub(w.lastWrite).Milliseconds())
	}
	w.lastWrite = now
}

func outcomeOf(err error) outcome {
	switch {
	case err == nil:
		return acknowledged
	case !storeerr.MayHaveApplied(err), storeerr.KindOf(err) == storeerr.Full: // unlike etcd, a full coordd writes nothing
		return refused
	}
	return unknown
}
