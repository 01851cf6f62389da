package snap_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/kvcore/backend"
)

// sizedDisk has so many bytes to spare, and a store of 1000 bytes.
type sizedDisk struct {
	disk.FS
	spare int64
}

func (d *sizedDisk) Space(string) disk.Space {
	s := disk.Space{Total: 1 << 30}
	s.Free = s.Floor() + d.spare
	return s
}

func (*sizedDisk) Allocated(string) int64 { return 1000 }

// begin receives the first data of a snapshot of entry 7.
func begin(t *testing.T, d *snap.Dir, data string, fileBytes int64) error {
	t.Helper()
	r, err := d.Receive()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Abort()
	r.Offer = snap.Offer{Index: 7, FileBytes: fileBytes}
	_, err = r.Write([]byte(data))
	return err
}

func TestFileIsRefusedAtItsBeginning(t *testing.T) {
	d := open(t, &sizedDisk{disk.NewVolatile(), 100})
	if err := begin(t, d, "file", 100); err != nil {
		t.Errorf("a file that just fits: %v", err)
	}
	for size, advice := range map[int64]string{101: "--rebuild-from-peers", 1101: "defragment"} {
		err := begin(t, d, "file", size)
		if !errors.Is(err, snap.ErrNoRoom) || !strings.Contains(err.Error(), advice) {
			t.Errorf("a file of %d bytes: %v, want the advice %s", size, err, advice)
		}
		if !errors.Is(d.Shortage(6), err) || d.Shortage(7) != nil {
			t.Errorf("the shortage is %v before the snapshot's entry, and %v at it", d.Shortage(6), d.Shortage(7))
		}
	}
}

func TestRecordsNeedRoomForTheirMerge(t *testing.T) {
	empty := backend.NewMemory().Reader()
	defer empty.Release()
	var records strings.Builder
	size, err := backend.WriteDelta(&records, empty, nil)
	if err != nil {
		t.Fatal(err)
	}
	fs := &sizedDisk{disk.NewVolatile(), 2 * size}
	d := open(t, fs)
	if err := begin(t, d, records.String(), 0); !errors.Is(err, snap.ErrNoRoomToMerge) || d.Shortage(6) != nil {
		t.Errorf("the first records: %v, with the shortage %v", err, d.Shortage(6))
	}
	if !d.WantsFile(6) || d.WantsFile(7) {
		t.Errorf("WantsFile is %t before the snapshot's entry, and %t at it", d.WantsFile(6), d.WantsFile(7))
	}
	if err := begin(t, d, records.String(), 0); !errors.Is(err, snap.ErrNoRoom) {
		t.Errorf("records in place of the file: %v, want %v", err, snap.ErrNoRoom)
	}
	fs.spare = 8 << 20
	if err := begin(t, d, records.String(), 1<<30); err != nil || d.WantsFile(6) {
		t.Errorf("few records of a large store, with more room: %v; WantsFile is %t", err, d.WantsFile(6))
	}
}
