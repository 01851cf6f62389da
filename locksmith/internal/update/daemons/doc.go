// Package daemons keeps the rule that what ran before an update or a reboot runs after it.
//
// A daemon is a service that is meant to keep running, unlike a job. An update takes these steps with one [List]:
//
//	Record ──► handover ──► NoteHandover ──► drain ──► NoteDrain ──► install ──► AddNew
//	       ──► reboot, if any ──► Start ──► undrain ──► Judge, again and again
//
// A plain reboot takes only the steps Record, NoteHandover if there is a handover, and Judge.
//
// The boot is multi-user.target and whatever default.target names. A daemon is enabled if each boot starts it, directly or through
// other units. A helper is a unit that comes and goes with an on-demand service, its owner.
//
// The list also has the oneshot services and mounts that the boot starts, such as a firewall. They must succeed again, and are
// only judged: see [Kind].
//
// The caller saves the list, and gives it to the next Record. So a daemon that an update has broken counts against the next update too.
// A canary also has a [Memory], so that a daemon which dies between two updates counts against the second.
// Package systemd says what the state of one unit means.
//
// # When a daemon counts against an update
//
//   - An enabled daemon counts if it fails, exits, stays stopped or is disabled, whoever caused that. It does not if its unit is
//     masked or removed, which the report mentions.
//   - One that was stopped before the update counts if the installation starts it and it fails. On a canary, so does a start by
//     anything else, such as the reboot. It may stay stopped, even if the stop left it failed. A canary that ran it in an
//     earlier update then warns that it has not tried this one.
//   - One that failed or exited before the update, or crashed in the last minute, counts only on a canary, and only if it is
//     enabled and ran in an earlier update. It is started only if packages changed, and systemctl reset-failed does not hide it.
//   - One that crashed in the hour before the update counts if it stays down. If it crashes again, the report names it.
//   - One that a socket, a path, D-Bus or Restart= starts counts if it or a unit that it requires fails, or if Restart= finds
//     it exiting within a second of each start. It may exit cleanly if it can be started again.
//   - A helper counts if it or its owner fails. It may stop when its owner exits cleanly.
//   - One that only a device, a link in /run/systemd/system or a target that is not enabled starts, such as rpc-statd, counts if
//     it fails, or stays down while that unit or link still wants it. A reboot need not start it.
//   - One that is pulled in only by the service of a timer, a socket or an election counts if it fails or stops. It does not if
//     nothing has started it since a reboot.
//   - One that is not enabled is never started. It counts if it fails, or if it exits or restarts during the installation and then
//     stays down. It may exit cleanly at another time, or still be stopped at a retry.
//   - One with a timer is never started. It counts if it or a unit that it requires fails. It may exit cleanly if the timer is
//     due again.
//   - One that is new with the update counts if it fails or crashes. It may exit cleanly.
//   - An elected service, or a part of one, counts if it is down while this machine leads.
//   - One that requires an elected service without being part of it counts if this machine's handover stops it, and the next
//     leader does not start it. Another move of the service may stop it.
//
// Oneshot services, transient units, login sessions and the instances that a socket starts from a template are not daemons.
// A canary remembers no daemons before its first update. A reboot erases a failure during the installation, so such a daemon is
// started again to try it. That is not possible for one that is never started, or that was idle before the update.
//
// # When a oneshot service or a mount counts
//
// These rules cover each service that the boot starts and that does its work and exits, whatever its Type=. They also cover the
// lines of /etc/fstab, including those with nofail. Such a unit is started only as the dependency of a daemon.
//
// It counts if it fails or is stopped, or if a failed dependency or assertion keeps it from starting. If it was disabled during
// the update, it counts until an operator stops it and retries. It does not count in these cases:
//
//   - A condition skips it, as with the units for the first boot.
//   - It was masked or removed, or no unit of the boot wants it anymore. That includes a line that is gone from /etc/fstab or has
//     gained noauto. The report names it.
//   - It is elected, requires an elected service, or is started only by one.
//   - It is started only by hand, or by a timer, a socket, a device or a mount.
//   - It is an automount, or a program such as Docker mounted it.
//
// # After a plain reboot
//
// The same rules apply, except that no unit counts for being disabled. A daemon or socket that is down without having failed does
// not count in these cases:
//
//   - The boot no longer asks for it, as after systemctl disable or set-default. A link that a generator no longer makes is no excuse.
//   - A negated condition skips it, or the socket or timer that starts it. Any other condition is no excuse, because it may be about
//     a config file that is lost. After a daemon-reload, systemd no longer tells which one has failed. Then all must be negated,
//     or the file of a ConditionPathExists=! must exist.
//   - Only an elected service pulls it in, and this machine stands by.
//   - It has BindsTo= or Requisite= on a unit that a negated condition skips, or on an elected service that runs elsewhere.
package daemons
