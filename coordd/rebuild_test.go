package coordd

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/storage"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/testenv"
)

// failing is a file system whose operations fail after some have gone through, as
// if the process had been killed there.
type failing struct {
	disk.FS
	left int
}

var errKilled = errors.New("killed")

func (f *failing) step() error {
	if f.left--; f.left < 0 {
		return errKilled
	}
	return nil
}

func (f *failing) Create(name string) (disk.File, error) {
	if err := f.step(); err != nil {
		return nil, err
	}
	return f.FS.Create(name)
}

func (f *failing) Rename(from, to string) error {
	if err := f.step(); err != nil {
		return err
	}
	return f.FS.Rename(from, to)
}

func (f *failing) MkdirAll(dir string) error {
	if err := f.step(); err != nil {
		return err
	}
	return f.FS.MkdirAll(dir)
}

func (f *failing) SyncDir(dir string) error {
	if err := f.step(); err != nil {
		return err
	}
	return f.FS.SyncDir(dir)
}

// rebuildInterrupted rebuilds a member and interrupts the rebuild one operation later each time,
// until it completes. In between, the member must not start with its lost identity.
func rebuildInterrupted(t *testing.T, cfg Config, lost uint64) (times int) {
	t.Helper()
	for ; ; times++ {
		data := cfg.forStorage(nil, quiet)
		data.FS = &failing{disk.OS(), times}
		err := storage.Rebuild(t.Context(), data)
		if err == nil {
			return times
		}
		if !errors.Is(err, errKilled) {
			t.Fatalf("rebuild interrupted after %d operations: %v, want errKilled", times, err)
		}
		opened, err := storage.Open(cfg.forStorage(nil, quiet))
		if err != nil {
			continue
		}
		if opened.MemberID == lost {
			t.Fatalf("after an interruption at operation %d, the member starts with its lost ID", times)
		}
		if err := opened.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestRebuildInterrupted interrupts a rebuild after each of its operations. The next attempt must
// continue it.
func TestRebuildInterrupted(t *testing.T) {
	testenv.Long(t)
	c := startTrio(t)
	c.put(t, 0, "before")
	id := c.servers[2].storage.MemberID
	layout := c.cfgs[2].layout()

	c.stop(2)
	if err := os.Truncate(layout.Store(), 5000); err != nil {
		t.Fatal(err)
	}
	c.put(t, 0, "meanwhile")
	if times := rebuildInterrupted(t, c.cfgs[2], 0); times < 6 {
		t.Errorf("the rebuild of the store took %d operations, want at least 6", times)
	}
	c.start(t, 2)
	c.awaitReady(t, 2)
	if got := c.servers[2].storage.MemberID; got != id {
		t.Errorf("member %x has an undamaged log, but got the new ID %x", id, got)
	}
	c.checkHas(t, 2, "before", "meanwhile")

	c.stop(2)
	if err := os.Truncate(firstSegment(t, c.cfgs[2].layout()), 100); err != nil {
		t.Fatal(err)
	}
	if times := rebuildInterrupted(t, c.cfgs[2], id); times < 9 {
		t.Errorf("the rebuild as a new member took %d operations, want at least 9", times)
	}
	c.start(t, 2)
	c.awaitReady(t, 2)
	if got := c.servers[2].storage.MemberID; got == id {
		t.Errorf("a member without its log still has the ID %x", id)
	}
	awaitVoter(t, c.servers[2])
	c.put(t, 2, "after")
	c.checkHas(t, 2, "before", "meanwhile", "after")
	if members := c.servers[0].storage.Store.Members(); len(members) != 3 {
		t.Errorf("members %v, want three", members)
	}
	for _, dir := range []string{layout.Data, layout.WAL} {
		if kept, err := filepath.Glob(filepath.Join(dir, "damaged-*", "*")); err != nil || len(kept) == 0 {
			t.Errorf("the damaged data of %s are kept as %q, %v; want some files", dir, kept, err)
		}
	}

	c.stop(1)
	c.stop(2)
	if err := errors.Join(os.RemoveAll(layout.Data), os.RemoveAll(layout.WAL)); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if err := Rebuild(ctx, c.cfgs[2], quiet); err == nil || !strings.Contains(err.Error(), "must be connected and have a quorum without it") {
		t.Errorf("Rebuild without a quorum: %v, want an error that says so", err)
	}
}

// awaitVoter waits until a new member is a voter and its rebuild is complete.
func awaitVoter(t *testing.T, s *Server) {
	t.Helper()
	for range 1500 {
		if under, err := s.storage.Dir.InspectRebuild(); err == nil && under == nil && !s.replica.Node.Status().Learner {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Fatal("the new member did not become a voter")
}

// A record that changes on disk raises the alarm, and also makes the store unreadable at the next start.
func TestRebuildOfAnUnreadableStoreEndsTheAlarm(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	id := c.servers[2].storage.MemberID
	c.stop(2)
	check(t, os.Truncate(c.cfgs[2].layout().Store(), 5000))
	raise := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT, MemberID: id}
	for _, s := range c.servers[:2] { // either may send its store
		soon(t, "the alarm", func() bool {
			_, err := s.replica.Node.Propose(t.Context(), raise)
			return err == nil
		})
		check(t, s.replica.Node.AwaitFlush(t.Context()))
	}
	check(t, Rebuild(t.Context(), c.cfgs[2], quiet))
	c.start(t, 2)
	soon(t, "the end of the alarm", func() bool { return len(c.servers[0].storage.Store.Alarms()) == 0 })
}

// TestRebuildOfARemovedMember checks that a rebuild does not bring back a member that was removed
// on purpose.
func TestRebuildOfARemovedMember(t *testing.T) {
	c := startTrio(t)
	id := c.servers[2].storage.MemberID
	c.stop(2)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if _, err := c.servers[0].replica.Node.ProposeConfChange(ctx, &pb.MemberRemoveRequest{ID: id}); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(c.cfgs[2].layout().Snap()); err != nil {
		t.Fatal(err)
	}
	if err := Rebuild(ctx, c.cfgs[2], quiet); err == nil || !strings.Contains(err.Error(), "was removed from the cluster and cannot rejoin") {
		t.Errorf("Rebuild of a removed member without its store: %v, want an error", err)
	}
	if err := errors.Join(os.RemoveAll(c.cfgs[2].DataDir), os.RemoveAll(c.cfgs[2].WALDir)); err != nil {
		t.Fatal(err)
	}
	if err := Rebuild(ctx, c.cfgs[2], quiet); err == nil || !strings.Contains(err.Error(), "the cluster has no member at") {
		t.Errorf("Rebuild of a removed member without its data: %v, want an error", err)
	}
}
