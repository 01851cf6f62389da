// Package daemons keeps the rule that what ran before an update or a reboot runs after it.
//
// A daemon is a service that is meant to keep running, unlike a job. An update takes these steps with one [List]:
//
//	Record ──► handover ──► NoteHandover ──► drain ──► NoteDrain ──► install ──► AddNew
//	       ──► reboot, if any ──► Start ──► undrain ──► Judge, again and again
//
// A plain reboot takes only the steps Record, NoteHandover and Judge.
//
// A daemon is enabled if each boot starts it, directly or through other units. A helper is a unit that comes and goes with an
// on-demand service, its owner.
//
// The list also has the oneshot services and mounts that the boot starts, such as a firewall. They must succeed again, and are
// only judged: see [Kind].
//
// The caller saves the list, and gives it to the next Record. So a daemon that an update has broken counts against the next update too.
// A canary also has a [Memory], so that a daemon which dies between two updates counts against the second.
// Package systemd says what the state of one unit means.
package daemons
