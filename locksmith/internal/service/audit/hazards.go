package audit

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/input"
)

// Hazards lists the parts of a set that could run on two machines. Each entry has a remedy.
func (a Auditor) Hazards(ctx context.Context, s *unit.Set) (hazards []string) {
	for _, part := range s.Shared {
		hazards = append(hazards, fmt.Sprintf("%s can start on a standby, because another service uses it too. "+
			"'systemctl cat %s' names that service: make it PartOf=%s, or remove its dependency", part.ID, input.ShellWord(part.ID), a.Name))
	}
	for _, c := range a.Ungated(s) {
		hazards = append(hazards, fmt.Sprintf("%s can start on a standby, because it has no gate. "+
			"Put each PartOf= into a drop-in in /etc/systemd/system, reset no conditions, and run 'systemctl daemon-reload'", c.ID))
	}
	for _, name := range a.unitsOnDemand(ctx, s) {
		remedy := fmt.Sprintf("Give it a drop-in with PartOf=%s or, if all machines may have it, run 'systemctl add-wants multi-user.target %s'",
			a.Name, input.ShellWord(name))
		if strings.HasPrefix(name, "systemd-fsck@") {
			remedy = "That can damage a disk that the leader has mounted. Set the last field in /etc/fstab to 0"
		}
		hazards = append(hazards, fmt.Sprintf("%s can run on a standby, because the service starts it and it is no part. %s", name, remedy))
	}
	if a.LacksInstance(ctx, s) {
		hazards = append(hazards, fmt.Sprintf("%s starts no instance, so the election does not decide where one runs. %s", a.Name, a.InstanceRemedy()))
	}
	own, untraced := a.escapedScopes(ctx)
	if len(own) > 0 {
		hazards = append(hazards, fmt.Sprintf("processes of the service have escaped to a login session, where they outlive the lease. "+
			"Use User= or setpriv instead of su, and Type=forking for a daemon. Then run 'systemctl stop %s' and restart the service",
			input.ShellWords(own...)))
	}
	if len(untraced) > 0 {
		hazards = append(hazards, fmt.Sprintf("su has left a daemon in %s. If it belongs to this service, use User= instead of su, "+
			"run 'systemctl stop %s' and restart the service. Otherwise start it again with XDG_SESSION_DESKTOP=other in the environment of su",
			untraced[0], input.ShellWord(untraced[0]))) // each needs a decision of its own
	}
	if a.isUnstoppable(ctx, s) {
		hazards = append(hazards, fmt.Sprintf("nothing stops what %s has started: it has no process and no stop command. "+
			"Give it an ExecStop=, or start its daemon with User= instead of su", a.Name))
	}
	for _, c := range s.Owned() {
		if c.Type == "forking" && c.HasExited() {
			hazards = append(hazards, fmt.Sprintf("%s is active without a process, so its daemon has ended or has left its cgroup. "+
				"Use User= or setpriv instead of su or, if it has no daemon, Type=oneshot", c.ID))
		}
		if a.hasLeftCgroup(ctx, c) {
			hazards = append(hazards, fmt.Sprintf("a process of %s has left its cgroup, so it or its children would outlive "+
				"the lease. Use User= or setpriv instead of su", c.ID))
		}
	}
	return hazards
}

// SessionLabel marks the login sessions that the service opens. su moves its command into such a session, and a daemon there keeps
// neither its parent nor, with "su -", its environment. But pam_systemd(8) records XDG_SESSION_DESKTOP of su in the session.
func (a Auditor) SessionLabel() string {
	return unit.LeaderTemplate + "@" + strings.ReplaceAll(a.Short(), `\`, "%") // logind refuses a backslash
}

// isUntraced reports whether su or a similar program has opened a session without a label, and left a daemon there: su has exited,
// or runs in the background. The service may have done that before its election, or with an emptied environment.
// The su of a person stays in the session of the login, and that of a cron job has a parent that waits for it.
func (a Auditor) isUntraced(session bus.Session) bool {
	const initPID = 1
	switchesUser := slices.Contains([]string{"su", "su-l", "runuser", "runuser-l", "sudo", "sudo-i"}, session.Service)
	if !switchesUser || session.Desktop != "" {
		return false
	}
	isOfSession := func(cgroup string) bool { return filepath.Base(cgroup) == session.Scope }
	return session.State == "closing" || slices.ContainsFunc(a.Systemd.CgroupsOfChildren(initPID), isOfSession)
}

// minSessionAge keeps a short command under su from raising an alarm.
const minSessionAge = 5 * time.Second

// escapedScopes returns the scopes of sessions that still have a process: those that the service has opened in any term, and those
// that it may have opened. A session counts only after minSessionAge.
func (a Auditor) escapedScopes(ctx context.Context) (own, untraced []string) {
	ctx, cancel := context.WithTimeout(ctx, unit.CallTimeout)
	defer cancel()
	hasProcesses := func(scope string) bool {
		processes, err := a.ProcessesOf(ctx, scope)
		return err != nil || len(processes) > 0
	}
	sessions, _ := a.Systemd.AllSessions(ctx) // the next survey asks again
	for _, session := range sessions {
		switch {
		case time.Since(session.Since).Abs() < minSessionAge:
		case session.Desktop == a.SessionLabel() && hasProcesses(session.Scope):
			own = append(own, session.Scope)
		case a.isUntraced(session) && hasProcesses(session.Scope):
			untraced = append(untraced, session.Scope)
		}
	}
	slices.Sort(own)
	slices.Sort(untraced)
	return own, untraced
}

// hasLeftCgroup reports whether the main process of a unit, or a child of one of its processes, is in another cgroup.
func (a Auditor) hasLeftCgroup(ctx context.Context, c *systemd.Unit) bool {
	if !c.IsActive() {
		return false
	}
	isOutside := func(cgroup string) bool { return !strings.HasPrefix(cgroup+"/", c.Cgroup+"/") }
	processes, _ := a.ProcessesOf(ctx, c.ID) // the next survey asks again
	return slices.ContainsFunc(processes, func(p systemd.Process) bool {
		return (p.PID == c.MainPID && isOutside(p.Cgroup)) || slices.ContainsFunc(a.Systemd.CgroupsOfChildren(p.PID), isOutside)
	})
}

// isUnstoppable reports whether the service is an active oneshot that may have started something that neither a stop nor a kill
// reaches, such as a container.
func (a Auditor) isUnstoppable(ctx context.Context, s *unit.Set) bool {
	c := s.Main
	isNotOfGate := func(command systemd.Command) bool { return !a.recordsResult(command) }
	if !c.OneShot || !c.HasExited() || len(c.ExecStop) > 0 || slices.ContainsFunc(c.ExecStopPost, isNotOfGate) {
		return false
	}
	if isPlaceholder(c) && (len(s.Parts) > 0 || a.StandsForInstances(ctx, s)) {
		return false
	}
	processes, err := a.ProcessesOf(ctx, c.ID)
	return err == nil && len(processes) == 0
}
