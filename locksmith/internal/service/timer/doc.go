// Package timer is lock-timer@.service: it runs the service of a systemd timer on one machine for each due time, although the
// timer fires on all of them. Package unit starts and stops the service.
//
// # Terms
//
//   - A [Job] is such a service. A due time is a time of its OnCalendar=.
//   - A start is systemd's request to run the job, by a timer or by hand. It waits until the holder lets it pass or skips it.
//   - A run is what one machine does under the lock. It consists of attempts: the first start, and those that Restart= adds.
//   - An interruption ends a run without a result, so that another machine repeats it.
//
// # Rare cases
//
//   - A start is the timer's if systemd says so, even if it was merged with another one. Every other start is by hand.
//   - A job that dies of a signal has failed, unless a stop, a shutdown or the loss of the lock came first or within signalWait.
//   - An unstarted run counts as failed until a host starts the job.
//   - A job is announced before its first run, so that a missed first run shows. It is overdue only after the timer's
//     RandomizedDelaySec= and AccuracySec=.
//   - The store learns of a new OnCalendar= when the timer restarts, or shortly after the next old or new due time. A run that
//     was overdue or open stays due.
//   - A postponed run is also made up for when the agent has stayed in one state for an hour.
//
// # Files
//
//	job.go     serves the starts; queue.go for who has queued one, and how it waits
//	run.go     one run; attempts.go for its restarts
//	timers.go  the schedule
//	check.go   warnings and refusals; support.go for the jobs that lock-timer@ does not support
package timer
