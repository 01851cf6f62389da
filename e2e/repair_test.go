package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	rebuildFlag     = "--rebuild-from-peers"
	rebuildComplete = "completed the rebuild"
)

// repaired is a cluster under load whose members are damaged and rebuilt.
type repaired struct {
	*cluster.Cluster
	load  *workers
	first int64 // the history begins at this revision
}

// startRepaired starts three members with two log segments each, and a mixed load. conclude stops the load and checks
// that nothing is lost.
func startRepaired(t *testing.T, flags ...string) (r *repaired, conclude func()) {
	c := startSpec(t, cluster.Spec{Size: 3, Flags: flags, Plain: true}) // a member that is rebuilt is a learner: nobody logs in there
	client := newClient(t, c.Endpoints()...)
	value := strings.Repeat("v", 1<<20)
	for range 70 { // a segment has 64 MiB
		if _, err := client.Put(within(t, time.Minute), "large", value); err != nil {
			t.Fatal(err)
		}
	}
	r = &repaired{Cluster: c, load: &workers{client: client}}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { r.load.put(ctx, 0) })
	running.Go(func() { r.load.increment(ctx) })
	running.Go(func() { r.load.lease(ctx) })
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return r, func() {
		stop()
		running.Wait()
		r.checkNothingLost(t)
	}
}

// shrink makes the stores of the running members small. The later tests do not need two segments.
func (r *repaired) shrink(t *testing.T) {
	t.Helper()
	gone, err := r.load.client.Delete(within(t, time.Minute), "large")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.load.client.Put(within(t, time.Minute), "compacted", ""); err != nil {
		t.Fatal(err)
	}
	r.first = gone.Header.Revision + 1
	if _, err := r.load.client.Compact(within(t, time.Minute), r.first, clientv3.WithCompactPhysical()); err != nil {
		t.Fatal(err)
	}
	for _, m := range r.Members {
		if _, err := r.load.client.Defragment(within(t, time.Minute), m.ClientURL); err != nil {
			t.Fatalf("defragment %s: %v", m.Name, err)
		}
	}
}

func (r *repaired) checkNothingLost(t *testing.T) {
	t.Helper()
	last := finalRevision(t, r.load.client)
	for _, m := range r.Members {
		history, err := readHistorySince(within(t, time.Minute), newClient(t, m.ClientURL), loadPrefix, r.first, last)
		if err != nil {
			t.Fatalf("read the history of %s: %v", m.Name, err)
		}
		acks := slices.DeleteFunc(slices.Clone(r.load.acks), func(a ack) bool { return a.revision < r.first })
		if err := checkAcks(history, acks); err != nil {
			t.Errorf("%s has lost an acknowledged write: %v", m.Name, err)
		}
	}
	checkCounter(t, r.load)
	checkLeasedKeys(t, r.load)
	checkHashes(t, r.Cluster)
	t.Logf("%d writes acknowledged, %d increments", len(r.load.acks), r.load.increments)
}

// startFresh starts a member with an empty log file.
func startFresh(t *testing.T, m *cluster.Member, flags ...string) {
	t.Helper()
	if err := os.Truncate(m.LogFile, 0); err != nil {
		t.Fatal(err)
	}
	if err := m.Start(flags...); err != nil {
		t.Fatal(err)
	}
}

// checkData runs 'coordctl check data' and returns its exit code and its JSON output.
func checkData(t *testing.T, m *cluster.Member) (code int, found map[string]any) {
	t.Helper()
	out, err := exec.CommandContext(within(t, time.Minute), program(t, "bin/coordctl"), "check", "data", "--data-dir", m.DataDir, "-w", "json").Output()
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		code = failed.ExitCode()
	} else if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(out, &found); err != nil {
		t.Fatalf("coordctl check data: exit code %d, output %q: %v", code, out, err)
	}
	return code, found
}

// rebuild starts a member with the flag and waits until it serves as a voter.
func (r *repaired) rebuild(t *testing.T, m *cluster.Member, flags ...string) (id uint64) {
	t.Helper()
	startFresh(t, m, append(flags, rebuildFlag)...)
	return r.awaitRebuilt(t, m)
}

func (r *repaired) awaitRebuilt(t *testing.T, m *cluster.Member) (id uint64) {
	t.Helper()
	if err := m.AwaitReady(within(t, time.Minute)); err != nil {
		t.Fatalf("the member is not ready: %v\n%s", err, readLog(t, m))
	}
	own := newClient(t, m.ClientURL)
	await(t, m.Name+" does not serve as a voter", func() bool {
		status, err := own.Status(within(t, 10*time.Second), m.ClientURL)
		if err != nil || status.IsLearner || len(status.Errors) > 0 {
			return false
		}
		id = status.Header.MemberId
		left, err := filepath.Glob(filepath.Join(m.DataDir, "member", "rebuilding*"))
		return err == nil && len(left) == 0
	})
	if _, err := own.Put(within(t, time.Minute), "through", m.Name); err != nil {
		t.Errorf("a put through %s: %v", m.Name, err)
	}
	checkHashes(t, r.Cluster)
	return id
}

func storeOf(m *cluster.Member) string { return filepath.Join(m.DataDir, "member", "snap", "db") }

// segments returns the files of a member's log, oldest first.
func segments(t *testing.T, m *cluster.Member) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(m.DataDir, "member", "wal", "*.wal"))
	if err != nil || len(names) == 0 {
		t.Fatalf("the log has the segments %q, %v", names, err)
	}
	slices.Sort(names)
	return names
}

// tearLastEntry damages the last entry of a member's log so that it looks like a torn write, although it was
// acknowledged.
func tearLastEntry(t *testing.T, m *cluster.Member) {
	t.Helper()
	out, err := exec.CommandContext(within(t, time.Minute), program(t, "bin/coordctl"), "debug", "wal", "--data-dir", m.DataDir, "-w", "json").Output()
	if err != nil {
		t.Fatal(err)
	}
	var last struct{ Offset int64 }
	for line := range strings.Lines(string(out)) {
		if strings.Contains(line, `"type":"normal"`) {
			if err := json.Unmarshal([]byte(line), &last); err != nil {
				t.Fatal(err)
			}
		}
	}
	file := segments(t, m)[0]
	log, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	clear(log[last.Offset+40:])
	if err := os.WriteFile(file, log, 0o600); err != nil {
		t.Fatal(err)
	}
}

func remove(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.RemoveAll(name); err != nil {
			t.Fatal(err)
		}
	}
}

// kinds are the kinds of damage. The order matters: some need the result of earlier ones. After damage to its log, a
// member returns with a new ID.
var kinds = []struct {
	name   string
	member int // of the followers
	damage func(t *testing.T, m *cluster.Member)
	says   []string // expected in its log if it starts without the flag
	newID  bool
}{
	{"a flip in a sealed segment", 0, func(t *testing.T, m *cluster.Member) {
		flip(t, segments(t, m)[0], 20<<20)
	}, []string{"log: ", ".wal: offset ", "frame "}, true},
	{"the last segment missing", 1, func(t *testing.T, m *cluster.Member) {
		all := segments(t, m)
		remove(t, all[len(all)-1])
	}, []string{"log: ", "it ends at entry ", "the log lacks acknowledged entries"}, true},
	{"a flip in a segment's header", 0, func(t *testing.T, m *cluster.Member) {
		flip(t, segments(t, m)[0], 50)
	}, []string{"log: ", ".wal: offset 0: ", "checksum"}, true},
	{"no log", 0, func(t *testing.T, m *cluster.Member) {
		remove(t, filepath.Join(m.DataDir, "member", "wal"))
	}, []string{" contains a store, but ", " contains no log"}, true},
	{"nothing left", 0, func(t *testing.T, m *cluster.Member) {
		remove(t, m.DataDir)
	}, []string{wasRemoved}, true}, // the ID that its flags define was replaced before
	{"no store", 0, func(t *testing.T, m *cluster.Member) {
		remove(t, storeOf(m))
	}, []string{"store: ", "db: there is no store"}, false},
	{"a store cut short", 0, func(t *testing.T, m *cluster.Member) {
		if err := os.Truncate(storeOf(m), 64<<10); err != nil {
			t.Fatal(err)
		}
	}, []string{"store: ", "db: ", "damaged"}, false},
	{"a store of zeros", 0, func(t *testing.T, m *cluster.Member) {
		if err := os.WriteFile(storeOf(m), make([]byte, 1<<20), 0o600); err != nil {
			t.Fatal(err)
		}
	}, []string{"store: ", "db: ", "no meta page"}, false},
	{"flips in the store's pages", 0, func(t *testing.T, m *cluster.Member) {
		info, err := os.Stat(storeOf(m))
		if err != nil {
			t.Fatal(err)
		}
		for page := int64(2); page < info.Size()/4096; page++ { // the number of the page
			flip(t, storeOf(m), page*4096)
		}
	}, []string{"store: ", "db: ", "page "}, false},
}

// TestDamagedMembersAreRebuilt damages one member at a time. It must refuse to start and say why. With the flag that
// it suggests, it must return, while the others keep working.
func TestDamagedMembersAreRebuilt(t *testing.T) {
	r, conclude := startRepaired(t)
	_, victims := splitLeader(t, r.Cluster)
	for i, k := range kinds {
		if !t.Run(k.name, func(t *testing.T) {
			m := victims[k.member]
			before := memberID(t, r.load.client, m)
			m.Kill()
			k.damage(t, m)
			startFresh(t, m)
			for _, text := range append(k.says, rebuildFlag) {
				expectExit(t, m, text)
			}
			if _, err := os.Stat(m.DataDir); err == nil {
				if code, found := checkData(t, m); code != 6 || found["whole"] != false {
					t.Errorf("coordctl check data: exit code %d, output %v", code, found)
				}
			}
			if after := r.rebuild(t, m); k.newID == (after == before) {
				t.Errorf("the rebuilt member had the ID %x and now has %x", before, after)
			}
			if i == 1 {
				r.shrink(t)
			}
			if !k.newID && strings.Contains(readLog(t, m), rebuildComplete) {
				t.Error("the member completed a rebuild after its start, although only its store was replaced")
			}
		}) {
			return
		}
	}
	t.Run("an alarm CORRUPT", func(t *testing.T) { r.corrupt(t, victims[0]) })
	t.Run("killed while it is rebuilt", func(t *testing.T) { r.kill(t, victims[0]) })
	t.Run("two stores of three", func(t *testing.T) { r.twoStores(t, victims) })
	t.Run("a rebuilt member leads", func(t *testing.T) { r.lead(t, victims[0]) })
	conclude()
}

// corrupt raises the alarm CORRUPT for a member. The member must get a new store, which ends the alarm.
func (r *repaired) corrupt(t *testing.T, m *cluster.Member) {
	id := memberID(t, r.load.client, m)
	raise := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT, MemberID: id}
	if _, err := pb.NewMaintenanceClient(newClient(t, m.ClientURL).ActiveConnection()).Alarm(within(t, time.Minute), raise); err != nil {
		t.Fatal(err)
	}
	m.Stop()
	if code, found := checkData(t, m); code != 6 || !strings.Contains(found["meaning"].(string), "alarm CORRUPT") {
		t.Errorf("coordctl check data: exit code %d, output %v", code, found)
	}
	if after := r.rebuild(t, m); after != id {
		t.Errorf("the rebuilt member had the ID %x and now has %x", id, after)
	}
	awaitLog(t, m, rebuildComplete)
	if list, err := r.load.client.AlarmList(within(t, time.Minute)); err != nil || len(list.Alarms) != 0 {
		t.Errorf("after the rebuild, the alarms are %v, %v", list, err)
	}
}

// kill kills a member at many moments of its rebuild. Each start must continue the rebuild.
func (r *repaired) kill(t *testing.T, m *cluster.Member) {
	for _, lost := range []string{"snap", "wal"} {
		m.Kill()
		remove(t, filepath.Join(m.DataDir, "member", lost))
		for after := time.Duration(0); after < 400*time.Millisecond; after += 50 * time.Millisecond {
			startFresh(t, m, rebuildFlag)
			time.Sleep(after)
			m.Kill()
		}
		r.rebuild(t, m)
	}
}

// twoStores removes the stores of a majority. Their logs are a quorum, so nothing is lost.
func (r *repaired) twoStores(t *testing.T, victims []*cluster.Member) {
	for _, m := range victims {
		m.Kill()
		remove(t, storeOf(m))
	}
	startFresh(t, victims[0], rebuildFlag)
	r.rebuild(t, victims[1])
	r.awaitRebuilt(t, victims[0])
}

// lead makes a rebuilt member the leader, which needs votes.
func (r *repaired) lead(t *testing.T, m *cluster.Member) {
	id := memberID(t, r.load.client, m)
	leader, _ := splitLeader(t, r.Cluster)
	if _, err := newClient(t, leader.ClientURL).MoveLeader(within(t, time.Minute), id); err != nil {
		t.Fatal(err)
	}
}

// TestRebuildDuringUpgrade rebuilds an upgraded member without any data from members of the last release.
func TestRebuildDuringUpgrade(t *testing.T) {
	t.Parallel()
	r := &repaired{Cluster: startSpec(t, cluster.Spec{Program: program(t, released), Size: 3, Plain: true})}
	m := r.Members[2]
	before := memberID(t, newClient(t, m.ClientURL), m)
	m.Kill()
	remove(t, m.DataDir)
	m.Upgrade(program(t, "bin/coordd"))
	if r.rebuild(t, m) == before {
		t.Errorf("the member has lost its log, but still has the ID %x", before)
	}
}

// TestTwoLogsOfThreeAreTooMany damages the logs of a majority. Without a quorum, a member must refuse to rebuild.
func TestTwoLogsOfThreeAreTooMany(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	fill(t, newClient(t, c.Endpoints()...), 100)
	_, victims := splitLeader(t, c)
	for _, m := range victims {
		m.Kill()
	}
	for _, m := range victims {
		all := segments(t, m)
		flip(t, all[len(all)-1], 5000)
		startFresh(t, m, rebuildFlag)
	}
	for _, m := range victims {
		expectExit(t, m, "must be connected and have a quorum without it")
	}
}

// TestLostAcknowledgedEntryIsFound damages the last acknowledged entry of a log, which looks like a torn write. The
// member must learn from the leader or from its store that the entry was acknowledged.
func TestLostAcknowledgedEntryIsFound(t *testing.T) {
	t.Parallel()
	c := startSpec(t, cluster.Spec{Size: 3, Plain: true}) // nobody logs in at a learner
	leader, followers := splitLeader(t, c)
	m := followers[0]
	r := &repaired{Cluster: c, load: &workers{client: newClient(t, leader.ClientURL)}}
	before := memberID(t, r.load.client, m)
	own := newClient(t, m.ClientURL)
	if _, err := own.Put(within(t, time.Minute), "k", "acknowledged"); err != nil {
		t.Fatal(err)
	}
	if _, err := own.Get(within(t, time.Minute), "k"); err != nil { // a linearizable read: the member has the entry
		t.Fatal(err)
	}
	m.Kill()
	tearLastEntry(t, m)
	for range 2 { // also at the next start
		startFresh(t, m)
		expectExit(t, m, "lacks acknowledged entries")
		expectExit(t, m, rebuildFlag)
	}
	if code, found := checkData(t, m); code != 6 {
		t.Errorf("coordctl check data: exit code %d, output %v", code, found)
	}
	if after := r.rebuild(t, m); after == before {
		t.Errorf("the rebuilt member still has the ID %x", after)
	}
}

// TestSingleMemberCannotBeRebuilt checks that a damaged single member names the command that restores its store.
func TestSingleMemberCannotBeRebuilt(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	m := c.Members[0]
	if _, err := newClient(t, m.ClientURL).Put(within(t, time.Minute), "k", "v"); err != nil {
		t.Fatal(err)
	}
	m.Stop()
	if code, found := checkData(t, m); code != 0 || found["whole"] != true {
		t.Errorf("coordctl check data: exit code %d, output %v", code, found)
	}
	flip(t, segments(t, m)[0], 4160)
	for _, flags := range [][]string{nil, {rebuildFlag}} {
		startFresh(t, m, flags...)
		expectExit(t, m, "coordctl snapshot restore "+storeOf(m)+" --skip-hash-check")
	}
	again := filepath.Join(t.TempDir(), "again")
	out, err := exec.CommandContext(within(t, time.Minute), program(t, "bin/coordctl"), "snapshot", "restore", storeOf(m), "--skip-hash-check",
		"--data-dir", again, "--name", m.Name, "--initial-cluster", m.Name+"="+m.PeerURL, "--initial-advertise-peer-urls", m.PeerURL).CombinedOutput()
	if err != nil {
		t.Fatalf("coordctl snapshot restore: %v: %s", err, out)
	}
	startReady(t, m, "--data-dir", again)
	if got, err := newClient(t, m.ClientURL).Get(within(t, time.Minute), "k"); err != nil || got.Count != 1 {
		t.Errorf("the restored member returns %v, %v; want the key", got, err)
	}
}
