// Package service runs an unchanged service of systemd only while this machine holds a leadership or a lock. It is the
// process of lock-leader@.service and lock-timer@.service, the holder.
//
//	holder ── starts and stops ──► the service, which starts only while the holder's permit exists
//	   └───── feeds the watchdog of ──► lock-guard@.service ── when it stops, kills ──► the service's processes
//
// systemd starts the service, so it is no descendant of the holder, and a supervisor of processes would not find it. A generator
// adds the condition for the permit, and the variables with the token. The guard only sleeps. Its watchdog is set to end shortly
// before the lease, so it needs nothing of a holder that is dead or frozen. It is a separate unit because systemctl freeze would
// also freeze the holder's own ExecStopPost=.
//
// A service is a set: its unit, and the parts that are PartOf= it. The set is gated, stopped and killed as a whole.
//
//	unit.go       the files of a unit; set.go for its parts, gate.go for what keeps them from starting
//	conflicts.go  the settings with which units behave otherwise than without the election
//	stop.go       the planned stop, and the record of a failed cleanup; fence.go for the emergency
//	term.go       the time in which the service may run; guard.go for the watchdog
//	holder.go     what both holders do: claim the unit, and connect to the store
//	candidate.go  lock-leader@: the election; lead.go for the winner, monitor.go when it hands over
//	withdraw.go   its answers to reboots; status.go those to people; survey.go its report to the store
//	job.go        lock-timer@: the starts of a job; jobqueue.go for who has queued one, and how it waits
//	jobrun.go     one run; jobattempts.go for its restarts, timer.go for the schedule, jobcheck.go for warnings
//	jobsupport.go the jobs that lock-timer@ does not support
//	move.go       moves a service on purpose; takeover.go to a canary after its update
package service
