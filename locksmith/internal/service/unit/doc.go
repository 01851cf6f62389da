// Package unit runs an unchanged service of systemd only while this machine holds a leadership or a lock. It starts, stops and
// kills the service. When to do that is decided by package leader for lock-leader@.service, and by package timer for
// lock-timer@.service.
//
//	holder ── starts and stops ──► the service, which starts only while the holder's permit exists
//	   └───── feeds the watchdog of ──► lock-guard@.service ── when it stops, kills ──► the service's processes
//
// systemd starts the service, so it is no descendant of the holder, and a supervisor of processes would not find it. The guard only
// sleeps. Its watchdog is set to end shortly before the lease, so it needs nothing of a holder that is dead or frozen. It is a
// separate unit because systemctl freeze would also freeze the holder's own ExecStopPost=.
//
// # Terms
//
//   - The [Holder] is the process of lock-leader@ or lock-timer@.
//   - A [Set] is the service with its parts: its sockets, and the units that are PartOf= it. It is gated, stopped and killed as a whole.
//   - The permit is a file that exists while the set may start.
//   - The gate is the condition for that file. A generator adds it to the units, together with the variables of the token.
//   - The mark is a file in /etc that lock-leader@ leaves. It keeps the gate on a machine that has left the election.
//   - A [Term] is the time in which the set may run under one leadership or lock.
//   - A cleanup is a command that undoes what a unit has set up, such as its ExecStopPost=. All other processes are the workload.
//   - To fence is to kill the workload and wait for the cleanup. That replaces a stop that fails, or for which the lease is too short.
package unit
