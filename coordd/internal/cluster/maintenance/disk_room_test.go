package maintenance

import (
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

func TestDiskRoom(t *testing.T) {
	const ample, low, full, terabyte = "ample", "low", "full", 1 << 20
	for name, c := range map[string]struct {
		total, free, file, inUse, unflushed, tombstones, copies, logFree int64 // MiB; without logFree, the log is beside the store
		want                                                             string
	}{
		"unknown":                             {file: 100, inUse: 100, want: ample},
		"a small store on a tiny volume":      {total: 16, free: 12, file: 1, inUse: 1, want: ample},
		"a small store on a nearly full disk": {total: terabyte, free: 20, file: 1, inUse: 1, want: ample},
		"a small store on a full disk":        {total: terabyte, free: 7, file: 1, inUse: 1, want: full},
		"the headroom is capped":              {total: terabyte, free: 200, file: 8000, inUse: 8000, want: ample},
		"near the headroom":                   {total: 1000, free: 150, file: 800, inUse: 800, want: low},
		"unflushed data":                      {total: 1000, free: 150, file: 800, inUse: 800, unflushed: 30, want: full},
		"within the headroom":                 {total: 1000, free: 120, file: 850, inUse: 850, want: full},
		"compacted":                           {total: 1000, free: 120, file: 850, inUse: 600, want: ample},
		"gaps between large values":           {total: 64, free: 12, file: 48, inUse: 35, want: full},
		"only free pages":                     {total: 1000, free: 3, file: 850, inUse: 10, want: full},
		"mostly free pages":                   {total: 1000, free: 20, file: 950, inUse: 200, want: ample},
		"scattered free pages":                {total: 1000, free: 20, file: 950, inUse: 600, want: full},
		"no room to delete all keys":          {total: 1000, free: 400, file: 550, inUse: 550, tombstones: 300, want: full},
		"only the last deletion is left":      {total: 40, free: 10, file: 28, inUse: 14, want: ample},
		"during a defragmentation":            {total: 1000, free: 128, file: 450, inUse: 450, copies: 400, want: ample},
		"a full disk of the log":              {total: 1000, free: 900, file: 1, inUse: 1, logFree: 3, want: full},
		"a small disk of the log":             {total: 1000, free: 500, file: 400, inUse: 400, logFree: 20, want: ample},
	} {
		space := disk.Space{Free: c.free << 20, Total: c.total << 20}
		u := diskUse{disk.Usage{Store: space, Log: space, Copies: c.copies << 20}, c.file << 20, c.inUse << 20, c.unflushed << 20, c.tombstones << 20}
		if c.logFree > 0 {
			u.Log.Free = c.logFree << 20
		}
		if got := u.state(); got.GetFull() != (c.want == full) || got.GetLow() != (c.want != ample) {
			t.Errorf("%s: the state is %v, want %s", name, got, c.want)
		}
	}
}

func TestFittingQuotaFits(t *testing.T) {
	for total := int64(16 << 20); total < 1<<40; total *= 3 {
		space := disk.Space{Free: total, Total: total}
		quota := diskUse{Usage: disk.Usage{Store: space, Log: space}}.fittingQuota()
		space.Free -= 2 * quota
		if state := (diskUse{Usage: disk.Usage{Store: space, Log: space}, file: quota, inUse: quota}).state(); state.GetLow() || quota < total/5 {
			t.Errorf("a disk of %d bytes with two copies of its quota of %d has the state %v", total, quota, state)
		}
	}
}
