package play

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestDiskAfterRestarts checks that the disk of a restarted member can be slowed down, and that its ended processes
// leave no descriptors behind. It counts those of the whole program, so it runs alone.
func TestDiskAfterRestarts(t *testing.T) {
	u := startPlayground(t, 1)
	pid := u.await("a leader", healthy(1)).Members[0].PID
	for range 2 {
		u.do(action{Do: "restart", Member: "n1"})
		pid = u.await("another process", func(m Moment) bool { return m.Members[0].PID != pid && healthy(1)(m) }).Members[0].PID
	}
	u.await("the end of the old filters", func(m Moment) bool { return filters() == 1 && m.Writes.Gap < 400 && healthy(1)(m) })
	u.do(action{Do: "disk", Member: "n1", Delay: 400})
	u.await("no write for a flush", func(m Moment) bool { return m.Members[0].Disk == 400 && m.Writes.Gap >= 400 })
}

// filters returns how many descriptors of this program report calls to a seccomp filter.
func filters() (count int) {
	descriptors, _ := filepath.Glob("/proc/self/fd/*") // the pattern is well formed
	for _, name := range descriptors {
		if target, _ := os.Readlink(name); strings.Contains(target, "seccomp") {
			count++
		}
	}
	return count
}
