package service

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// findHazards says what of a set could run on two machines, each with its remedy.
func (u *Unit) findHazards(ctx context.Context, s *set) (hazards []string) {
	for _, part := range s.shared {
		hazards = append(hazards, fmt.Sprintf("%s can start on a standby, because another service uses it too. "+
			"'systemctl cat %[1]s' names that service: make it PartOf=%s, or remove its dependency", part.ID, u.Name))
	}
	for _, c := range u.ungated(s) {
		hazards = append(hazards, fmt.Sprintf("%s can start on a standby, because it has no gate. "+
			"Put each PartOf= into a drop-in in /etc/systemd/system, reset no conditions, and run 'systemctl daemon-reload'", c.ID))
	}
	for _, name := range u.unitsOnDemand(ctx, s) {
		remedy := fmt.Sprintf("Give it a drop-in with PartOf=%s or, if all machines may have it, run 'systemctl add-wants multi-user.target %s'",
			u.Name, strings.ReplaceAll(name, `\`, `\\`))
		if strings.HasPrefix(name, "systemd-fsck@") {
			remedy = "That can damage a disk that the leader has mounted. Set the last field in /etc/fstab to 0"
		}
		hazards = append(hazards, fmt.Sprintf("%s can run on a standby, because the service starts it and it is no part. %s", name, remedy))
	}
	if u.lacksInstance(ctx, s) {
		hazards = append(hazards, fmt.Sprintf("%s starts no instance, so the election does not decide where one runs. %s", u.Name, u.instanceRemedy()))
	}
	own, untraced := u.escapedScopes(ctx)
	if len(own) > 0 {
		hazards = append(hazards, fmt.Sprintf("processes of the service have escaped to a login session, where they outlive the lease. "+
			"Use User= or setpriv instead of su, and Type=forking for a daemon. Then run 'systemctl stop %s' and restart the service",
			strings.Join(own, " ")))
	}
	if len(untraced) > 0 {
		hazards = append(hazards, fmt.Sprintf("su has left a daemon in %s. If it belongs to this service, use User= instead of su, "+
			"run 'systemctl stop %[1]s' and restart the service. Otherwise start it again with XDG_SESSION_DESKTOP=other in the environment of su",
			untraced[0])) // each needs a decision of its own
	}
	if u.isUnstoppable(ctx, s) {
		hazards = append(hazards, fmt.Sprintf("nothing stops what %s has started: it has no process and no stop command. "+
			"Give it an ExecStop=, or start its daemon with User= instead of su", u.Name))
	}
	for _, c := range s.owned() {
		if c.Type == "forking" && c.HasExited() {
			hazards = append(hazards, fmt.Sprintf("%s is active without a process, so its daemon has ended or has left its cgroup. "+
				"Use User= or setpriv instead of su or, if it has no daemon, Type=oneshot", c.ID))
		}
		if u.hasLeftCgroup(ctx, c) {
			hazards = append(hazards, fmt.Sprintf("a process of %s has left its cgroup, so it or its children would outlive "+
				"the lease. Use User= or setpriv instead of su", c.ID))
		}
	}
	return hazards
}

// sessionLabel marks the login sessions that the service opens. su moves its command into such a session, and a daemon there keeps
// neither its parent nor, with "su -", its environment. But pam_systemd(8) records XDG_SESSION_DESKTOP of su in the session.
func (u *Unit) sessionLabel() string {
	return leaderTemplate + "@" + strings.ReplaceAll(u.short(), `\`, "%") // logind refuses a backslash
}

// isUntraced reports whether su or a similar program has opened a session without a label, and left a daemon there: su has exited,
// or runs in the background. The service may have done that before its election, or with an emptied environment.
// The su of a person stays in the session of the login, and that of a cron job has a parent that waits for it.
func (u *Unit) isUntraced(session bus.Session) bool {
	const initPID = 1
	switchesUser := slices.Contains([]string{"su", "su-l", "runuser", "runuser-l", "sudo", "sudo-i"}, session.Service)
	if !switchesUser || session.Desktop != "" {
		return false
	}
	isOfSession := func(cgroup string) bool { return filepath.Base(cgroup) == session.Scope }
	return session.State == "closing" || slices.ContainsFunc(u.Systemd.CgroupsOfChildren(initPID), isOfSession)
}

// escapedScopes returns the scopes of sessions that still have a process: those that the service has opened in any term, and those
// that it may have opened. A session counts only after one surveyInterval, so that a short command raises no alarm.
func (u *Unit) escapedScopes(ctx context.Context) (own, untraced []string) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	hasProcesses := func(scope string) bool {
		processes, err := u.processesOf(ctx, scope)
		return err != nil || len(processes) > 0
	}
	sessions, _ := u.Systemd.AllSessions(ctx) // the next survey asks again
	for _, session := range sessions {
		switch {
		case time.Since(session.Since).Abs() < surveyInterval:
		case session.Desktop == u.sessionLabel() && hasProcesses(session.Scope):
			own = append(own, session.Scope)
		case u.isUntraced(session) && hasProcesses(session.Scope):
			untraced = append(untraced, session.Scope)
		}
	}
	slices.Sort(own)
	slices.Sort(untraced)
	return own, untraced
}

// hasLeftCgroup reports whether the main process of a unit, or a child of one of its processes, is in another cgroup.
func (u *Unit) hasLeftCgroup(ctx context.Context, c *systemd.Unit) bool {
	if !c.IsActive() {
		return false
	}
	isOutside := func(cgroup string) bool { return !strings.HasPrefix(cgroup+"/", c.Cgroup+"/") }
	processes, _ := u.processesOf(ctx, c.ID) // the next survey asks again
	return slices.ContainsFunc(processes, func(p systemd.Process) bool {
		return (p.PID == c.MainPID && isOutside(p.Cgroup)) || slices.ContainsFunc(u.Systemd.CgroupsOfChildren(p.PID), isOutside)
	})
}

// isUnstoppable reports whether the service is an active oneshot that may have started something that neither a stop nor a kill
// reaches, such as a container.
func (u *Unit) isUnstoppable(ctx context.Context, s *set) bool {
	c := s.main
	isNotOfGate := func(command systemd.Command) bool { return !u.recordsResult(command) }
	if !c.OneShot || !c.HasExited() || len(c.ExecStop) > 0 || slices.ContainsFunc(c.ExecStopPost, isNotOfGate) {
		return false
	}
	if isPlaceholder(c) && (len(s.parts) > 0 || u.standsForInstances(ctx, s)) {
		return false
	}
	processes, err := u.processesOf(ctx, c.ID)
	return err == nil && len(processes) == 0
}

// isPlaceholder reports whether a service does nothing itself.
func isPlaceholder(c *systemd.Unit) bool {
	doesSomething := func(command systemd.Command) bool { return filepath.Base(command.Path) != "true" }
	return c.OneShot && !slices.ContainsFunc(c.ExecStart, doesSomething)
}

// standsForInstances reports whether the service is a placeholder for the template of the same name, as Debian's postgresql.service is.
func (u *Unit) standsForInstances(ctx context.Context, s *set) bool {
	if !isPlaceholder(s.main) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	hasTemplate, _ := u.Systemd.HasUnitFile(ctx, u.short()+"@.service") // the next look asks again
	return hasTemplate
}

// lacksInstance reports whether the service stands for instances, of which a new leader would start none.
func (u *Unit) lacksInstance(ctx context.Context, s *set) bool {
	return !slices.ContainsFunc(u.instances(s), s.starts) && u.standsForInstances(ctx, s)
}

// instances returns the loaded parts that come from the template with the name of the service.
func (u *Unit) instances(s *set) []*systemd.Unit {
	return slices.DeleteFunc(slices.Concat(s.parts, s.shared), func(c *systemd.Unit) bool {
		return !strings.HasPrefix(c.ID, u.short()+"@")
	})
}

func (u *Unit) instanceRemedy() string {
	return fmt.Sprintf("Stop any that runs without systemd, and run on each machine "+
		"'systemctl add-wants %s %s@INSTANCE.service && systemctl start %[1]s'", u.Name, u.short())
}
