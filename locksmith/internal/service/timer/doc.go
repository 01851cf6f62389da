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
// # Files
//
//	job.go     serves the starts; queue.go for who has queued one, and how it waits
//	run.go     one run; attempts.go for its restarts
//	timers.go  the schedule
//	check.go   warnings and refusals; support.go for the jobs that lock-timer@ does not support
package timer
