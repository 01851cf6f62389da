// Package systemd reads and controls the units of the service manager. It is the only package that knows the names of
// systemd's states: others ask the predicates of a [Unit]. The names are those of org.freedesktop.systemd1(5) in
// systemd 252, and comments mark those of later versions.
//
// systemd describes a unit with three values:
//
//   - Its [Load] says whether systemd could read the unit's file.
//   - Its [Activity] says what the unit does now.
//   - Its [Result] says how its last run has ended.
//
// [Unit.State] says what they mean together: whether the unit works, has ended by design, or has died.
//
// Upgrades of packages make systemd execute itself again, at any time. It leaves the bus meanwhile. The reads of a
// [Manager] wait for its return, and a start, a stop or a restart is sent again only if the unit shows no trace of it.
package systemd
