package coordd

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/damage"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/backend"
)

// TestDamagedReceivedSnapshot damages a received snapshot after the log has restarted after it, and
// before it is installed. The member must refuse to start and report the damage. A rebuild must
// work both before and after a failed start.
func TestDamagedReceivedSnapshot(t *testing.T) {
	c := startTrio(t)
	c.put(t, 2, "before") // there is no delta for an empty store
	keys := []string{"before"}
	for kind, starts := range map[snap.Kind]int{snap.Whole: 0, snap.Delta: 1} {
		key := fmt.Sprintf("kind %s, %d starts", kind, starts)
		c.stop(2)
		c.put(t, 0, key)
		keys = append(keys, key)
		name := c.leaveReceived(t, kind)
		flip(t, name, key)
		for range starts {
			if s, err := Start(c.cfgs[2], quiet); err == nil {
				s.Stop()
				t.Fatalf("%s: the member starts with a damaged snapshot", key)
			} else if !strings.Contains(err.Error(), filepath.Dir(name)) || !strings.Contains(err.Error(), damage.RebuildFlag) {
				t.Errorf("%s: the error lacks the directory or the flag for a rebuild: %v", key, err)
			}
		}
		if err := Rebuild(t.Context(), c.cfgs[2], quiet); err != nil {
			t.Fatalf("%s: Rebuild: %v", key, err)
		}
		c.start(t, 2)
		c.awaitReady(t, 2)
		c.checkHas(t, 2, keys...)
	}
}

// leaveReceived prepares the last member, which is stopped, as if it had been killed before it
// installed a snapshot from the first one.
func (c *trio) leaveReceived(t *testing.T, kind snap.Kind) (name string) {
	t.Helper()
	leader, layout := c.servers[0].storage.Store, c.cfgs[2].layout()
	if _, err := leader.Flush(); err != nil {
		t.Fatal(err)
	}
	snapshot, err := leader.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snapshot.Close()
	writeTo := snapshot.WriteTo
	if kind == snap.Delta {
		b, err := backend.OpenBolt(layout.Store())
		if err != nil {
			t.Fatal(err)
		}
		local, err := kvcore.Open(b, kvcore.Defaults())
		if err != nil {
			t.Fatal(err)
		}
		mine, err := local.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		delta, ok := snapshot.Delta(mine.Held())
		mine.Close()
		if err := local.Close(); err != nil || !ok {
			t.Fatalf("the last member cannot get a delta: %t, %v", ok, err)
		}
		writeTo = delta.WriteTo
	}
	dir, err := snap.Open(disk.OS(), layout.Snap())
	if err != nil {
		t.Fatal(err)
	}
	receiver, err := dir.Receive()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := writeTo(receiver); err != nil {
		t.Fatal(err)
	}
	p := wal.Position{Index: snapshot.Index, Term: snapshot.Term}
	if err := receiver.Commit(p, kind); err != nil {
		t.Fatal(err)
	}
	log, _, err := wal.Defaults().Open(disk.OS(), layout.Log())
	if err == nil {
		err = errors.Join(log.SaveSnapshot(p), log.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	suffix := map[snap.Kind]string{snap.Whole: ".snap.db", snap.Delta: ".delta"}[kind]
	return filepath.Join(layout.Snap(), fmt.Sprintf("%016x-%016x%s", p.Term, p.Index, suffix))
}

// flip changes one bit in each occurrence of a text in a file, because some of its pages may be
// unused.
func flip(t *testing.T, name, text string) {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Contains(data, []byte(text)) {
		t.Fatalf("the file %s does not contain %s", name, text)
	}
	flipped := string(text[0]^1) + text[1:]
	if err := os.WriteFile(name, bytes.ReplaceAll(data, []byte(text), []byte(flipped)), 0o600); err != nil {
		t.Fatal(err)
	}
}
