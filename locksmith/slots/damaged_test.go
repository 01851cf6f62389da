package slots

import (
	"errors"
	"testing"

	"github.com/coordd/coordd/coordd/coorddtest"
)

func TestRemoveDamaged(t *testing.T) {
	g := newGroupAlone(t, newClient(t, coorddtest.Start(t)))
	if _, err := g.client.Put(t.Context(), g.holderKey("a"), "no json"); err != nil {
		t.Fatal(err)
	}
	_, acquireErr := g.Acquire(t.Context(), Request{ID: "b"})
	if acquireErr == nil || errors.Is(acquireErr, ErrRefused) {
		t.Fatalf("Acquire returned %v, want an error other than ErrRefused", acquireErr)
	}
	damage := damageOf(t, g, "a")
	if err := g.RemoveDamaged(t.Context(), damage, "ann", "from a newer version", noon); err != nil {
		t.Fatal(err)
	}
	if err := g.RemoveDamaged(t.Context(), damage, "ann", "", noon); !errors.Is(err, ErrNotHeld) {
		t.Errorf("a second RemoveDamaged returned %v, want ErrNotHeld", err)
	}
	s := acquire(t, g, "a")
	if err := g.RemoveDamaged(t.Context(), damage, "ann", "", noon); !errors.Is(err, ErrNotHeld) {
		t.Errorf("RemoveDamaged of a valid record returned %v, want ErrNotHeld", err)
	}
	if _, err := s.Verify(t.Context()); err != nil {
		t.Errorf("RemoveDamaged removed a valid record: %v", err)
	}
}

func damageOf(t *testing.T, g *Group, id string) *DamagedError {
	t.Helper()
	_, err := g.Find(t.Context(), id)
	damage, ok := errors.AsType[*DamagedError](err)
	if !ok {
		t.Fatalf("Find returned %v, want a DamagedError", err)
	}
	return damage
}

func put(t *testing.T, g *Group, key, value string) {
	t.Helper()
	if _, err := g.client.Put(t.Context(), key, value); err != nil {
		t.Fatal(err)
	}
}

// TestDamagedStops: no machine gets a slot while a policy, standing or holder
// that limits it cannot be read.
func TestDamagedStops(t *testing.T) {
	endpoint := coorddtest.Start(t)
	for name, test := range map[string]struct{ key, value string }{
		"holder, no JSON":            {"slots/holders/g/x", "no json"},
		"holder, empty":              {"slots/holders/g/x", "{}"},
		"holder, null":               {"slots/holders/g/x", "null"},
		"holder, of another group":   {"slots/holders/g/x", `{"id":"x","group":"other"}`},
		"holder, of another machine": {"slots/holders/g/x", `{"id":"y","group":"g"}`},
		"holder in another group":    {"slots/holders/other/x", "7"},
		"policy, of a newer version": {"slots/groups/g/policy", `{"max":9,"per_rack":1}`},
		"policy, with data after it": {"slots/groups/g/policy", `{"max":9} {}`},
		"policy, out of range":       {"slots/groups/g/policy", `{"max":-9}`},
		"standing":                   {"slots/groups/g/standing", "no json"},
		"policy of the cluster":      {"slots/cluster/policy", `{"breaker":1}`},
	} {
		t.Run(name, func(t *testing.T) {
			g, err := NewGroup(newClient(t, endpoint), t.Name(), "g")
			if err != nil {
				t.Fatal(err)
			}
			put(t, g, g.prefix+"/"+test.key, test.value)
			_, err = g.Acquire(t.Context(), Request{ID: "a"})
			if d, ok := errors.AsType[*DamagedError](err); !ok || d.Key != g.prefix+"/"+test.key || errors.Is(err, ErrRefused) {
				t.Errorf("Acquire returned %v, want a DamagedError of %s", err, test.key)
			}
			if _, err := g.SetMax(t.Context(), 7); test.key == "slots/groups/g/policy" && err == nil {
				t.Error("SetMax overwrote a policy with unknown fields")
			}
		})
	}
}

// TestDamagedEntries: a damaged queue entry or a damaged status of an agent blocks
// no grants.
func TestDamagedEntries(t *testing.T) {
	g := newGroupAlone(t, newClient(t, coorddtest.Start(t)))
	want := Request{ID: "a", Stage: 1}
	put(t, g, g.queueKey(Request{ID: "x"}), "no json")
	put(t, g, g.queueKey(Request{ID: "y"}), "{}")
	put(t, g, g.queueKey(Request{ID: "z", Stage: 1}), "7")
	put(t, g, g.agentKey("x"), "no json")
	enqueue(t, g, want)
	if _, err := g.AcquireInTurn(t.Context(), want, noon); err != nil {
		t.Errorf("AcquireInTurn returned %v, want a grant", err)
	}
}

// TestSnapshotOfDamage: a snapshot has all readable values and lists the
// damaged ones.
func TestSnapshotOfDamage(t *testing.T) {
	g := newGroupAlone(t, newClient(t, coorddtest.Start(t)))
	fleet := g.Fleet
	acquire(t, g, "a")
	put(t, g, g.agentKey("x"), "no json")
	put(t, g, g.queueKey(Request{ID: "x"}), "no json")
	put(t, g, g.prefix+"/slots/groups/other/policy", `{"per_rack":1}`)
	put(t, g, g.prefix+"/agents/%zz/x", "{}")
	s, err := fleet.Snapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(s.Damaged) != 4 || len(s.Groups[g.Name()].Holders) != 1 || s.Stops(g.Name()) != nil || s.Stops("other") == nil {
		t.Errorf("the snapshot has the damaged values %v and the groups %+v", s.Damaged, s.Groups)
	}
	put(t, g, g.holderKey("b"), "no json")
	if s, err = fleet.Snapshot(t.Context()); err != nil || s.Stops(g.Name()) == nil || s.Stops(g.Name()).ID != "b" {
		t.Errorf("the snapshot does not report the damaged holder b: %+v, %v", s, err)
	}
}

// TestSnapshotCompacted reads everything again if its revision is compacted between two pages.
func TestSnapshotCompacted(t *testing.T) {
	endpoint := coorddtest.Start(t)
	quiet := newGroupAlone(t, newClient(t, endpoint))
	acquire(t, quiet, "a")
	disturbed := newClient(t, endpoint, beforeRange(func() {
		put(t, quiet, quiet.prefix+"/x", "")
		resp, err := quiet.client.Put(t.Context(), quiet.prefix+"/x", "")
		if err != nil {
			t.Error(err)
			return
		}
		if _, err := quiet.client.Compact(t.Context(), resp.Header.Revision); err != nil {
			t.Error(err)
		}
	}))
	s, err := NewFleet(disturbed, quiet.prefix).Snapshot(t.Context())
	if err != nil || len(s.Groups[quiet.Name()].Holders) != 1 {
		t.Errorf("the snapshot is %+v, %v, want one holder", s, err)
	}
}
