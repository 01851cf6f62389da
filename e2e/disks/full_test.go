//go:build long

package disks_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/disks"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// TestFullDisk fills the disk of one of three members. When its store must grow, the member must stop and say why,
// while the others continue. With free space, it must start again.
func TestFullDisk(t *testing.T) {
	need(t)
	t.Parallel()
	r := ext4Fixture(t, 3)
	l := startLoad(t, 6, r.Endpoints()...)
	l.await(t, 20)
	full := r.leader(t)
	if err := r.disks[full].Fill(); err != nil {
		t.Fatal(err)
	}
	words := awaitExit(t, r.Members[full])
	for _, want := range []string{"no space left on device", r.Members[full].DataDir, "this member stops", "Enlarge the volume"} {
		if !strings.Contains(words, want) {
			t.Errorf("the member's error does not contain %q: %s", want, words)
		}
	}
	l.await(t, 100)
	if err := r.disks[full].Free(); err != nil {
		t.Fatal(err)
	}
	r.start(t, full)
	l.await(t, 20)
	if err := r.conclude(t, l); err != nil {
		t.Error(err)
	}
}

// TestNoSpaceForTheNextSegment lets the creation of the next log segment fail. The member must accept writes until the
// present segment is full, then stop. With free space, it must start again.
func TestNoSpaceForTheNextSegment(t *testing.T) {
	need(t)
	t.Parallel()
	r := lossyFixture(t, 1)
	d := r.disks[0]
	l := startLoad(t, 2, r.Endpoints()...)
	l.await(t, 20)
	r.Members[0].Stop() // so that it has no next segment yet
	fault := disks.Fault{Op: "allocate", Path: "*.tmp", Error: "ENOSPC"}
	inject(t, d, fault)
	inject(t, d, disks.Fault{Op: "write", Path: "*.tmp", Error: "ENOSPC"})
	r.start(t, 0)
	go fill(t, r.Cluster, 80)
	checkLastWords(t, awaitExit(t, r.Members[0]), fault)
	if hits := stats(t, d).Hits[0]; hits < 2 {
		t.Errorf("the member tried %d times to create the segment, want once ahead and once when needed", hits)
	}
	clearFaults(t, d)
	r.start(t, 0)
	l.await(t, 20)
	if err := r.conclude(t, l); err != nil {
		t.Error(err)
	}
}

// TestNoSpaceForAReceivedSnapshot lets a lagging member run out of space while it receives a store. It must keep running,
// and catch up when there is space.
func TestNoSpaceForAReceivedSnapshot(t *testing.T) {
	need(t)
	t.Parallel()
	r := lossyFixture(t, 3, "--snapshot-catchup-entries", "10")
	leader := r.leader(t)
	lagging := (leader + 1) % 3
	d := r.disks[lagging]
	l := startLoad(t, 6, r.Endpoints()...)
	l.await(t, 20)
	r.Members[lagging].Kill()
	fault := disks.Fault{Op: "write", Path: "receive-*", Error: "ENOSPC"}
	inject(t, d, fault)
	l.await(t, 400)
	// The leader drops entries only after a flush of its store. A snapshot waits for one.
	flushed, err := newClient(t, r.Members[leader].ClientURL).SnapshotWithVersion(harness.WithTimeout(t, time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	flushed.Snapshot.Close()
	l.await(t, 20)
	if err := r.Members[lagging].Start(); err != nil {
		t.Fatal(err)
	}
	poll(t, "a second attempt to receive a store", func() bool { return stats(t, d).Hits[0] > 1 })
	l.await(t, 20)
	select {
	case <-r.Members[lagging].Exited():
		t.Error("the lagging member has ended")
	default:
	}
	log, err := os.ReadFile(r.Members[lagging].LogFile)
	if err != nil || !strings.Contains(string(log), "cannot receive a snapshot from another member") {
		t.Errorf("the lagging member does not log that it cannot receive the store: %v", err)
	}
	clearFaults(t, d)
	if err := r.Members[lagging].AwaitReady(harness.WithTimeout(t, time.Minute)); err != nil {
		t.Fatal(err)
	}
	if err := r.conclude(t, l); err != nil {
		t.Error(err)
	}
}
