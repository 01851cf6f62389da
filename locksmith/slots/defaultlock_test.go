package slots

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
)

// databases is a group of two machines with the default policy, beside the default group.
type databases struct {
	db, shared *Group
	a, b       *fakeAgent

	lock, unlock func(id string) error // in the default group
}

// throughEachDoor runs a test with the lock command, and with that of CoreOS.
func throughEachDoor(t *testing.T, test func(*testing.T, *databases)) {
	t.Helper()
	t.Parallel()
	for _, door := range []string{TakenByOperator, takenByV2} {
		t.Run(door, func(t *testing.T) {
			v2, shared := newSemaphores(t)
			f := &databases{db: sibling(shared, "db"), shared: shared}
			f.a = boot(t, f.db, Status{ID: "id-a", Hostname: "a", Zone: "east"})
			f.b = boot(t, f.db, Status{ID: "id-b", Hostname: "b", Zone: "west"})

			f.lock = func(id string) error {
				if door == takenByV2 {
					return oldLock(t.Context(), v2, id)
				}
				_, err := shared.Acquire(t.Context(), Request{ID: id, TakenBy: TakenByOperator})
				return err
			}
			f.unlock = func(id string) error { return oldUnlock(t.Context(), v2, id) }
			test(t, f)
		})
	}
}

// putDefaultLock takes a default lock as an earlier release does, which asks only the default group.
func putDefaultLock(t *testing.T, shared *Group, id, hostname string) {
	t.Helper()
	r := Record{Request: Request{ID: id, Group: DefaultGroup, Hostname: hostname, TakenBy: TakenByOperator}, Phase: Held}
	put(t, shared, shared.holderKey(id), encodeJSON(r))
}

// wantWaitForLock checks that the grant and the plan both name the default lock of machine a.
func wantWaitForLock(t *testing.T, g *Group, queued Request) {
	t.Helper()
	granted, planned := decided(t, g, queued, noon)
	for _, err := range []error{granted, planned} {
		if !errors.Is(err, ErrFull) || !strings.Contains(err.Error(), "by a (locked in group default)") {
			t.Fatalf("%s gets %v, and the plan says %v, want a refusal because of the lock", queued.ID, granted, planned)
		}
	}
}

func wantAvailable(t *testing.T, g *Group, want int) {
	t.Helper()
	state, err := g.State(t.Context())
	testenv.Must(t, err)
	s := snapshot(t, g)
	if planned := s.state(g.Name(), s.Down(), s.Limits(s.Down()).Tightest(g.Name())); state.Available != want || planned.Available != want {
		t.Fatalf("group %s has %d free slots, and %d in a snapshot, want %d", g.Name(), state.Available, planned.Available, want)
	}
}

func TestDefaultLockCountsInTheMachinesGroup(t *testing.T) {
	throughEachDoor(t, func(t *testing.T, f *databases) {
		testenv.Must(t, f.lock(f.a.ID))
		queued := f.b.queue()
		wantWaitForLock(t, f.db, queued)
		wantRefusal(t, sibling(f.db, "unit"), restartOn(f.db, f.b.ID), RefusedFull, "by a (locked in group default)")
		wantAvailable(t, f.db, 0)
		release(t, grant(t, sibling(f.db, "web"), Request{ID: "w"}))

		// The list knows the machine while it is down, whether or not missing machines count.
		f.a.crash()
		setPolicy(t, f.db, Policy{IgnoreMissing: true})
		wantWaitForLock(t, f.db, queued)

		testenv.Must(t, f.unlock(f.a.ID))
		turn(t, f.db, queued, noon, "")
	})
}

func TestDefaultLockObeysTheMachinesGroup(t *testing.T) {
	throughEachDoor(t, func(t *testing.T, f *databases) {
		wantRefused := func(why string) {
			t.Helper()
			if err := f.lock(f.a.ID); err == nil || !strings.Contains(err.Error(), why) {
				t.Fatalf("the lock returned %v, want a refusal with %q", err, why)
			}
		}
		slot := turn(t, f.db, f.b.queue(), noon, "")
		wantRefused("in group db, every slot is taken: by b")

		setPolicy(t, f.db, Policy{Max: at(2), Zones: 1})
		wantRefused("1 other zones")

		setPolicy(t, f.db, Policy{})
		release(t, slot)
		f.b.crash()
		wantRefused("b (silent)")

		testenv.Must(t, f.lock(f.b.ID)) // it is down already
	})
}

func TestDefaultLockCountsOnce(t *testing.T) {
	throughEachDoor(t, func(t *testing.T, f *databases) {
		web := sibling(f.db, "web")
		_, _, err := f.db.Fleet.ChangePolicy(t.Context(), func(p *Policy) { p.Max, p.Zones = at(2), 1 })
		testenv.Must(t, err)
		testenv.Must(t, f.lock(f.a.ID))
		wantRoomForOne := func() {
			t.Helper()
			wantRefusal(t, web, Request{ID: "w", Zone: "west"}, RefusedZone, "1 other zones")
			release(t, grant(t, web, Request{ID: "w", Zone: "east"}))
		}
		wantRoomForOne()

		// The machine's own agent waits for the unlock, but a command may reboot the machine.
		turn(t, f.db, f.a.queue(), noon, RefusedBusy)
		own := grant(t, f.db, Request{ID: f.a.ID, Hostname: "a", Zone: "east", TakenBy: TakenByAgent})
		testenv.Must(t, own.CheckLimits(t.Context(), health.MayServe))
		wantRoomForOne()

		release(t, own)
		f.a.crash()
		wantRoomForOne()
		wantAvailable(t, f.shared, 0)
	})
}

func TestLockedMachineHoldsUpNoQueue(t *testing.T) {
	throughEachDoor(t, func(t *testing.T, f *databases) {
		setPolicy(t, f.db, Policy{Max: at(2)})
		testenv.Must(t, f.lock(f.a.ID))
		locked := f.a.queue()
		turn(t, f.db, locked, noon, RefusedBusy)
		turn(t, f.db, f.b.queue(), noon, "")

		testenv.Must(t, f.unlock(f.a.ID))
		turn(t, f.db, locked, noon, "")
	})
}

func TestRecheckSeesALaterDefaultLock(t *testing.T) {
	t.Parallel()
	_, shared := newSemaphores(t)
	db := sibling(shared, "db")
	boot(t, db, Status{ID: "a"})
	slot := turn(t, db, boot(t, db, Status{ID: "b"}).queue(), noon, "")

	putDefaultLock(t, shared, "a", "a")
	if err := slot.CheckLimits(t.Context(), health.MayServe); !errors.Is(err, ErrFull) {
		t.Errorf("CheckLimits returned %v, want a full group", err)
	}
}

func TestWhoseDefaultLock(t *testing.T) {
	t.Parallel()
	_, shared := newSemaphores(t)
	db, web := sibling(shared, "db"), sibling(shared, "web")
	boot(t, db, Status{ID: "id", Hostname: "db-1"})
	boot(t, db, Status{ID: "twin", Hostname: "db-2"})
	boot(t, web, Status{ID: "twin", Hostname: "web-1"})
	boot(t, shared, Status{ID: "twin", Hostname: "other"})

	for _, test := range []struct {
		name, id, hostname string
		freeDB, freeWeb    int
	}{
		{"a name is no ID", "db-1", "db-1", 1, 1},
		{"a renamed machine", "id", "former", 0, 1},
		{"a clone in another group", "twin", "web-1", 1, 0},
		{"a clone in the default group", "twin", "other", 1, 1},
		{"any of the clones", "twin", "", 0, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			putDefaultLock(t, shared, test.id, test.hostname)
			wantAvailable(t, db, test.freeDB)
			wantAvailable(t, web, test.freeWeb)

			slot, err := shared.Find(t.Context(), test.id)
			testenv.Must(t, err)
			release(t, slot)
		})
	}
}

// TestDefaultLockIsCheap: neither the lock of a machine that is down nor a grant beside it reads the list.
func TestDefaultLockIsCheap(t *testing.T) {
	t.Parallel()
	const size = 100
	var read atomic.Int64
	db := newGroup(t, newClient(t, coorddtest.Start(t), countKeys(&read)), "db")
	setPolicy(t, db, Policy{Max: at(2)})
	var all []*fakeAgent
	for i := range size {
		all = append(all, boot(t, db, Status{ID: fmt.Sprint(i)}))
	}

	read.Store(0)
	grant(t, sibling(db, DefaultGroup), Request{ID: all[0].ID, TakenBy: TakenByOperator})
	all[0].crash()
	turn(t, db, all[1].queue(), noon, "")
	if n := read.Load(); n > size/2 {
		t.Errorf("two grants have read %d keys", n)
	}
}
