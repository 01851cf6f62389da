package wal

import (
	"errors"
	"math"
	"path"
	"runtime"
	"syscall"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/testenv"
)

// The kernel accounts a whole piece of its page cache to a write. Neither zeros nor the reads of Open may make large pieces.
func TestSmallSaveDirtiesFewPages(t *testing.T) {
	plain, err := disk.OS().Create(path.Join(t.TempDir(), "plain"))
	testenv.Must(t, err)
	defer plain.Close()
	onePage := leastWritten(t, func() {
		_, err := plain.WriteAt([]byte{1}, 0)
		testenv.Must(t, errors.Join(err, plain.Sync()))
	})
	for _, reopened := range []bool{false, true} {
		l, err := Options{SegmentSize: firstSegmentSize}.Create(disk.OS(), t.TempDir(), nil, Position{}, nil)
		testenv.Must(t, err)
		if reopened {
			l, _ = reopen(t, l)
		}
		index := uint64(0)
		save := func(dataBytes int) {
			index++
			list := entries(index, index, 1)
			list[0].Data = make([]byte, dataBytes)
			testenv.Must(t, l.Save(nil, list, true))
		}
		save(firstSegmentSize * 3 / 4) // the pieces of readahead grow with the offset
		for range 4 * recentFrames {
			save(2000)
		}
		save(100 << 10) // into the middle of the zeros
		if got := leastWritten(t, func() { save(100) }); got > 3*onePage {
			t.Errorf("reopened %t: a small save counts as %d bytes, a write of one page as %d", reopened, got, onePage)
		}
		testenv.Must(t, l.Close())
	}
}

// leastWritten returns the fewest bytes that the kernel accounts to a call of write. Some calls also change metadata.
func leastWritten(t *testing.T, write func()) int {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	least := math.MaxInt
	for range 10 {
		before := threadWrites(t)
		write()
		least = min(least, threadWrites(t)-before)
	}
	return least
}

// threadWrites returns the written bytes that the kernel accounts to the calling thread.
func threadWrites(t *testing.T) int {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_THREAD, &usage); err != nil {
		t.Fatal(err)
	}
	return int(usage.Oublock) * 512
}
