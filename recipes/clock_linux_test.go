package recipes

import (
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestClockRunsWithTheBubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now := localClock()
		before := now()
		time.Sleep(time.Hour)
		// The clock may add the real time between two readings.
		if passed := now() - before; passed < time.Hour-time.Minute || passed > time.Hour+time.Minute {
			t.Errorf("the clock advanced by %v in an hour of the bubble", passed)
		}
	})
}

// Each reading lies between the values of CLOCK_BOOTTIME before and after the call.
func TestClockIsBoottime(t *testing.T) {
	boottime := func() time.Duration {
		var ts unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
			t.Fatal(err)
		}
		return time.Duration(ts.Nano())
	}
	const rounding = time.Microsecond // the kernel scales the two clocks separately
	now := localClock()
	begin, first, end := boottime(), now(), boottime()
	for range 1000 {
		before, n, after := boottime(), now(), boottime()
		if passed := n - first; passed < before-end-rounding || passed > after-begin+rounding {
			t.Fatalf("the clock advanced by %v, CLOCK_BOOTTIME by %v to %v", passed, before-end, after-begin)
		}
	}
}
