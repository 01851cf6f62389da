package main

import (
	"slices"
	"time"

	"github.com/coordd/coordd/e2e/internal/disks"
)

// diskFaults returns the faults of the initial members' disks.
func diskFaults(members int) []Fault {
	one, several := eitherKind, []target{everyone, theLeader, aFollower, aQuorum}
	if members == 1 {
		one, several = one[:1], several[:1]
	}
	// A process in a stalled system call cannot be killed, so no other fault may try that.
	return slices.Concat(on(several, "power cut", powerCut),
		on(one, "slow disk", badDisk(disks.Fault{Op: "sync", Delay: 50 * time.Millisecond})),
		alone(on(one, "stalled disk", badDisk(disks.Fault{Op: "sync", Stall: true}))...),
		alone(on(one, "sync error", badDisk(disks.Fault{Op: "sync", Path: "*.wal", Times: 1, Error: "EIO"}))...),
		alone(on(one, "full disk", badDisk(disks.Fault{Op: "write", Path: "*.wal", Error: "ENOSPC"}))...))
}

// powerCut cuts the power of a member: it loses some or all of what it had not synced.
func powerCut(s *server) func() {
	restart := s.kill()
	s.testbed.check(s.disk.PowerCut(s.testbed.random.Uint64()))
	return func() {
		s.testbed.check(s.disk.Restore())
		restart()
	}
}

// badDisk is a fault of a member's disk. The member must survive a delay, but not an error: it must exit before it
// reports anything false. Then it is started again when the fault has ended.
func badDisk(f disks.Fault) harm {
	return func(s *server) func() {
		if f.Error == "" {
			s.testbed.check(s.disk.Inject(f))
			return func() { s.testbed.check(s.disk.Clear()) }
		}
		s.expectEnd()
		s.testbed.check(s.disk.Inject(f))
		return func() {
			s.awaitFailure("its disk has failed")
			s.testbed.check(s.disk.Clear())
			s.testbed.check(s.start())
		}
	}
}
