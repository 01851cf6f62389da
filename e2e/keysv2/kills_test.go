//go:build long

package keysv2

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/history"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// counterKey is the v3 key of the node /counter, and counterPath its URL path.
const counterKey, counterPath = "/v2/keys//counter", "/v2/keys/counter"

type node struct {
	Key           string
	Value         string
	ModifiedIndex int64
}

type event struct {
	Action         string
	Node, PrevNode *node
}

// client sends each request to the next member, as v2 clients do, and records the answers.
type client struct {
	members []*cluster.Member
	next    int
	began   time.Time

	replies []history.Reply
	unknown int
}

// ask is send with a timeout.
func (c *client) ask(ctx context.Context, method, query string, form url.Values) (status int, e event, index int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	return c.send(ctx, method, query, form)
}

// send sends one request to the next member. It fails if there is no answer.
func (c *client) send(ctx context.Context, method, query string, form url.Values) (status int, e event, index int64, err error) {
	c.next++
	m := c.members[c.next%len(c.members)]
	r, err := http.NewRequestWithContext(ctx, method, m.ClientURL+counterPath+query, strings.NewReader(form.Encode()))
	if err != nil {
		return 0, e, 0, err
	}
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, e, 0, err
	}
	defer response.Body.Close()
	err = json.NewDecoder(response.Body).Decode(&e)
	index, _ = strconv.ParseInt(response.Header.Get("X-Etcd-Index"), 10, 64)
	return response.StatusCode, e, index, err
}

// increment reads the counter and swaps it, and notes both. It reports whether the swap was acknowledged.
func (c *client) increment(ctx context.Context) bool {
	call := time.Since(c.began)
	status, got, index, err := c.ask(ctx, http.MethodGet, "?quorum=true", nil)
	if err != nil || status != http.StatusOK {
		return false
	}
	c.note(call, history.Reply{Revision: index, Read: map[string]string{counterKey: got.Node.Value}})
	n, err := strconv.Atoi(got.Node.Value)
	if err != nil {
		panic(err)
	}
	value := strconv.Itoa(n + 1)
	call = time.Since(c.began)
	status, swapped, _, err := c.ask(ctx, http.MethodPut, fmt.Sprint("?prevIndex=", got.Node.ModifiedIndex), url.Values{"value": {value}})
	switch {
	case err != nil || status >= http.StatusInternalServerError:
		c.unknown++
	case status == http.StatusOK:
		c.note(call, history.Reply{Revision: swapped.Node.ModifiedIndex, Put: map[string]string{counterKey: value}})
		return true
	}
	return false
}

func (c *client) note(call time.Duration, r history.Reply) {
	r.Call, r.Return = call, time.Since(c.began)
	c.replies = append(c.replies, r)
}

// watch collects all events from an index on, with one request for each. If a member does not answer, it asks the next.
// It returns after the event with the value "last".
func (c *client) watch(ctx context.Context, from int64) (heard []event, err error) {
	for ctx.Err() == nil {
		status, e, _, err := c.send(ctx, http.MethodGet, fmt.Sprint("?wait=true&waitIndex=", from), nil)
		switch {
		case err != nil || status >= http.StatusInternalServerError:
			continue
		case status != http.StatusOK:
			return heard, fmt.Errorf("status %d for waitIndex %d", status, from)
		}
		heard = append(heard, e)
		from = e.Node.ModifiedIndex + 1
		if e.Node.Value == "last" {
			return heard, nil
		}
	}
	return heard, ctx.Err()
}

// values returns the events with the values that v2 clients see, without the line that describes the node.
func values(events []history.Event) []history.Event {
	events = slices.Clone(events)
	for i, e := range events {
		if line, value, ok := strings.Cut(e.Value, "\n"); ok && strings.HasPrefix(line, "#v2 ") {
			events[i].Value = value
		}
	}
	return events
}

// killInTurn ends members with SIGKILL and starts them again, each at least twice and until enough returns true.
func killInTurn(ctx context.Context, c *cluster.Cluster, enough func() bool) error {
	for i := 0; i < 2*len(c.Members) || !enough(); i++ {
		time.Sleep(time.Second) // under load
		m := c.Members[i%len(c.Members)]
		m.Kill()
		if err := m.Start(); err != nil {
			return err
		}
		if err := m.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// minSwaps is how many acknowledged swaps the test needs.
const minSwaps = 100

// TestSwapsAndWatchersWhenMembersAreKilled checks that compare-and-swap is strictly serializable on any member, and
// that watchers with waitIndex miss no event, while members are killed in turn.
func TestSwapsAndWatchersWhenMembersAreKilled(t *testing.T) {
	c, err := cluster.Start(t.Context(), cluster.Spec{Program: harness.Program(t, coordd), Size: 3, Dir: t.TempDir(), Plain: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	v3, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints()})
	if err != nil {
		t.Fatal(err)
	}
	defer v3.Close()
	recorder, err := history.Record(t.Context(), v3, counterKey)
	if err != nil {
		t.Fatal(err)
	}
	defer recorder.Stop()
	began := time.Now()
	first := &client{members: c.Members, began: began}
	status, made, _, err := first.send(t.Context(), http.MethodPut, "?prevExist=false", url.Values{"value": {"0"}})
	if err != nil || status != http.StatusCreated {
		t.Fatal(status, err)
	}
	first.note(0, history.Reply{Revision: made.Node.ModifiedIndex, Put: map[string]string{counterKey: "0"}})

	clients := []*client{first}
	overall, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	defer stop()
	loaded, endLoad := context.WithCancel(overall)
	defer endLoad()
	var swaps atomic.Int64
	var running, watching sync.WaitGroup
	for i := range 4 {
		worker := &client{members: c.Members, next: i, began: began}
		clients = append(clients, worker)
		running.Go(func() {
			for loaded.Err() == nil {
				if worker.increment(loaded) {
					swaps.Add(1)
				}
			}
		})
	}
	heard := make([][]event, 3)
	watched := make([]error, len(heard))
	for i := range heard {
		watching.Go(func() {
			heard[i], watched[i] = (&client{members: c.Members, next: i}).watch(overall, made.Node.ModifiedIndex)
		})
	}
	if err := killInTurn(overall, c, func() bool { return swaps.Load() >= minSwaps }); err != nil {
		t.Fatal(err)
	}
	endLoad()
	running.Wait()
	status, last, _, err := (&client{members: c.Members}).send(overall, http.MethodPut, "", url.Values{"value": {"last"}})
	if err != nil || status != http.StatusOK {
		t.Fatal(status, err)
	}
	watching.Wait()

	events, err := recorder.Until(last.Node.ModifiedIndex)
	if err != nil {
		t.Fatal(err)
	}
	events = values(events)
	checkHistory(t, events[:len(events)-1], clients)
	for i := range heard {
		if watched[i] != nil {
			t.Errorf("watcher %d failed: %v", i, watched[i])
		}
		missedNothing(t, i, heard[i], events)
	}
}

// checkHistory compares the answers to clients with the events of the store.
func checkHistory(t *testing.T, events []history.Event, clients []*client) {
	var replies []history.Reply
	swaps, unknown := 0, 0
	for _, c := range clients {
		replies = append(replies, c.replies...)
		unknown += c.unknown
		for _, r := range c.replies {
			if r.Put != nil {
				swaps++
			}
		}
	}
	t.Logf("%d events, %d acknowledged swaps, %d with an unknown result, %d answers", len(events), swaps, unknown, len(replies))
	if swaps < minSwaps {
		t.Errorf("only %d swaps were acknowledged, so this test proves nothing", swaps)
	}
	for _, wrong := range history.Serial(events, replies) {
		t.Error(wrong)
	}
	if len(events) < swaps || len(events) > swaps+unknown {
		t.Errorf("%d events after %d acknowledged swaps and %d with an unknown result", len(events), swaps, unknown)
	}
	for i, e := range events {
		if e.Value != strconv.Itoa(i) {
			t.Fatalf("event %d has the counter %s: a swap was lost or repeated", i, e.Value)
		}
	}
}

// missedNothing checks that a watcher got every event once, in order, with the previous node.
func missedNothing(t *testing.T, watcher int, heard []event, events []history.Event) {
	t.Helper()
	if len(heard) != len(events) {
		t.Errorf("watcher %d got %d of %d events", watcher, len(heard), len(events))
	}
	for i := range min(len(heard), len(events)) {
		e, want := heard[i], events[i]
		if e.Node.ModifiedIndex != want.Revision || e.Node.Value != want.Value {
			t.Fatalf("watcher %d got as event %d %+v, want %+v", watcher, i, *e.Node, want)
		}
		if i > 0 && (e.PrevNode == nil || e.PrevNode.ModifiedIndex != events[i-1].Revision || e.PrevNode.Value != events[i-1].Value) {
			t.Fatalf("watcher %d, event %d at %d has the wrong previous node %+v", watcher, i, want.Revision, e.PrevNode)
		}
	}
}
