package slots

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
)

// crowded returns the first limit that the holders of a fleet exceed, or "": max machines,
// perZone machines in a zone, one member of the store.
func crowded(holders map[string]Record, limit, perZone int) string {
	zones, members := map[string]int{}, 0
	for _, r := range holders {
		zones[r.Zone]++
		if r.Member != "" {
			members++
		}
		if zones[r.Zone] > perZone {
			return "zone " + r.Zone
		}
	}
	switch {
	case len(holders) > limit:
		return "fleet"
	case members > 1:
		return "members"
	}
	return ""
}

func TestCrowded(t *testing.T) {
	for want, holders := range map[string]map[string]Record{
		"":        {"a": {Request: Request{Zone: "1"}}, "b": {Request: Request{Zone: "2", Member: "m"}}},
		"fleet":   {"a": {Request: Request{Zone: "1"}}, "b": {Request: Request{Zone: "2"}}, "c": {Request: Request{Zone: "3"}}},
		"zone 1":  {"a": {Request: Request{Zone: "1"}}, "b": {Request: Request{Zone: "1"}}},
		"members": {"a": {Request: Request{Zone: "1", Member: "m"}}, "b": {Request: Request{Zone: "2", Member: "n"}}},
	} {
		if got := crowded(holders, 2, 1); got != want {
			t.Errorf("crowded(%v) = %q, want %q", holders, got, want)
		}
	}
}

// TestStressRules lets machines of two groups queue for slots under cluster and zone
// limits, and checks the store's whole history.
func TestStressRules(t *testing.T) {
	const machines, rounds, limit, perZone = 12, 4, 3, 1
	endpoint := coorddtest.Start(t)
	client := newClient(t, endpoint)
	fleet := NewFleet(client, "stress")
	if _, _, err := fleet.ChangePolicy(t.Context(), func(p *Policy) { p.Max, p.PerZone = at(limit), perZone }); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"g0", "g1"} {
		g, err := NewGroup(fleet.client, fleet.prefix, name)
		if err != nil {
			t.Fatal(err)
		}
		setPolicy(t, g, Policy{Max: at(machines)})
	}
	var wg sync.WaitGroup
	for i := range machines {
		own := NewFleet(newClient(t, endpoint), "stress")
		want := Request{ID: fmt.Sprint("machine-", i), Zone: fmt.Sprint(i % 4), Priority: i % 2}
		if i%3 == 0 {
			want.Member = want.ID
		}
		wg.Go(func() {
			g, err := NewGroup(own.client, own.prefix, fmt.Sprint("g", i%2))
			for range rounds {
				if err == nil {
					err = queueAndRelease(t, g, want)
				}
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if t.Failed() {
		return
	}
	if grants := checkFleet(t, client, limit, perZone); grants != machines*rounds {
		t.Errorf("the history has %d grants, want %d", grants, machines*rounds)
	}
}

// queueAndRelease waits for its turn the way an agent does.
func queueAndRelease(t *testing.T, g *Group, want Request) error {
	granted, err := g.client.Grant(t.Context(), 600)
	if err != nil {
		return err
	}
	if err := g.Enqueue(t.Context(), granted.ID, want); err != nil {
		return err
	}
	look := time.NewTicker(20 * time.Millisecond) // the watch does not report changes of the queue
	defer look.Stop()
	for {
		s, err := g.AcquireInTurn(t.Context(), want, time.Now())
		if err == nil {
			return errors.Join(s.SetPhase(t.Context(), Rebooting, "boot-1", ""), s.Release(t.Context()))
		}
		if !errors.Is(err, ErrRefused) {
			return err
		}
		select {
		case <-look.C:
		case <-t.Context().Done():
			return t.Context().Err()
		}
	}
}

// checkFleet replays all changes of holders and returns how many grants there were.
func checkFleet(t *testing.T, client *clientv3.Client, limit, perZone int) (grants int) {
	t.Helper()
	prefix := "stress/slots/holders/"
	end, err := client.Put(t.Context(), prefix+"~", "the end")
	if err != nil {
		t.Fatal(err)
	}
	holders := map[string]Record{}
	for resp := range client.Watch(t.Context(), prefix, clientv3.WithPrefix(), clientv3.WithRev(1)) {
		if err := resp.Err(); err != nil {
			t.Fatal(err)
		}
		for _, e := range resp.Events {
			id := strings.TrimPrefix(string(e.Kv.Key), prefix)
			switch {
			case e.Kv.ModRevision == end.Header.Revision:
				return grants
			case e.Type == clientv3.EventTypeDelete:
				delete(holders, id)
				continue
			case e.IsCreate():
				grants++
			}
			var r Request
			if err := json.Unmarshal(e.Kv.Value, &r); err != nil {
				t.Fatal(err)
			}
			holders[id] = Record{Request: r}
			if rule := crowded(holders, limit, perZone); rule != "" {
				t.Fatalf("revision %d exceeds the limit of %s: %v", e.Kv.ModRevision, rule, holders)
			}
		}
	}
	t.Fatal("the watch ended too early")
	return 0
}
