package health

import (
	"cmp"
	"strings"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/services"
)

func judgeServices(f *facts, found *findings) (State, string) {
	if f.services.err != nil {
		return unknown(f.services.err)
	}
	services := f.services.value
	if len(services.items) == 0 {
		return unlessPartial(services.isPartial, Unused, "no services")
	}
	var places []string
	for _, s := range services.items {
		addService(s, found)
		addServiceReports(s, found)
		if s.IsDown() {
			places = append(places, s.Name+" nowhere")
		} else if leading := s.Leading(); leading != nil {
			places = append(places, s.Name+" on "+leading.Host)
		} else {
			places = append(places, s.Name+" on "+s.Leader.Holder.Host)
		}
	}
	const maxServices = 3
	return unlessPartial(services.isPartial, OK, line.Few(places, ", ", maxServices))
}

// addService adds a service that runs nowhere, or that no machine could take over.
func addService(s services.Service, found *findings) {
	var reasons, broken, idle, masked []string // the last three are hosts
	standbys := 0
	holder := ""
	for _, c := range s.Candidates {
		isLeader := s.Leader != nil && c.Lease == s.Leader.Lease
		switch {
		case s.IsDown() && (isLeader || c.IsReady) && c.Report.Failure != "":
			reasons = append(reasons, c.Host+": "+c.Report.Failure)
		case !c.IsReady:
			reasons = append(reasons, c.Host+": "+c.WhyNotReady())
		case isLeader:
			continue
		default:
			standbys++
			continue
		}
		holder = input.ShellWord("lock-leader@" + instanceOf(s, c))
		if c.Report.IsMasked {
			masked = append(masked, c.Host)
			continue
		}
		broken = append(broken, c.Host)
		if !c.IsReady && !isLeader {
			idle = append(idle, c.Host)
		}
	}
	p := Problem{Subject: s.Name, Cause: cmp.Or(line.Few(reasons, "; ", maxNames), "a candidate is ready, and has not taken over yet")}
	forget := "locksmithctl service forget " + input.ShellOperand(s.Name)
	switch next := s.WaitingForEtcd(); {
	case next != nil:
		p.Code = ServiceWithoutLeader
		p.Summary = "No machine runs the service " + s.Name + " under lock-leader@."
		p.Cause = next.Holder.Host + " is next, and waits for a client of etcd that has a key below " + s.Name + "/"
		p.Remedy = "Stop the program that leads or locks this name with etcd's library or etcdctl."
		p.Commands = []string{commented("coordctl locks "+input.ShellOperand(s.Name), "shows that client")}
	case s.IsDown():
		p.Code = ServiceWithoutLeader
		p.Summary = "No machine runs the service " + s.Name + "."
		p.Remedy = kindOf(p.Code).Remedy + " If the service is retired, run: " + forget
	case standbys == 0 && len(reasons) > 0 && len(s.Candidates) > 1:
		p.Code = ServiceWithoutStandby
		p.Summary = "No machine could take over the service " + s.Name + "."
		p.Remedy = kindOf(p.Code).Remedy + " If a machine is gone for good, run: " + forget + " HOST"
	default:
		return
	}
	if len(masked) > 0 {
		p.Remedy = "An operator has masked the election on " + few(masked) + ". When that work is done, run there: " +
			"systemctl unmask " + holder + " && systemctl start " + holder
	}
	if len(broken) > 0 {
		p.Commands = append(p.Commands, commented("journalctl -n 20 -u "+holder, "on "+few(broken)))
	}
	isLeadersFault := s.IsDown() && s.Leading() != nil // the others may have withdrawn, and wait to take the service back
	if len(idle) > 0 && len(masked) == 0 && !isLeadersFault {
		p.Commands = append(p.Commands, commented("systemctl restart "+holder, "on "+few(idle)))
	}
	found.add(p)
}

// addServiceReports adds what the candidates have found on their machines. Machines that report the same share one problem.
func addServiceReports(s services.Service, found *findings) {
	type finding struct {
		code            Code
		cause, instance string
	}
	var all []finding
	hosts := map[finding][]string{}
	for _, c := range s.Candidates {
		instance := instanceOf(s, c)
		reported := []finding{
			{ServiceCleanupFailed, c.Report.FailedCleanup, instance},
			{ServiceNotConfined, c.Report.Hazard, instance},
			{ServiceSettingConflict, c.Report.Conflict, instance},
		}
		if c.IsReady {
			reported = append(reported, finding{ServicePartFailed, c.Report.FailedParts, instance})
		}
		for _, f := range reported {
			if f.cause != "" && hosts[f] == nil {
				all = append(all, f)
			}
			hosts[f] = append(hosts[f], c.Host)
		}
	}
	for _, f := range all {
		where := "on " + few(hosts[f])
		p := Problem{Code: f.code, Subject: s.Name, Cause: f.cause}
		p.Commands = []string{commented("systemctl status "+input.ShellWord("lock-leader@"+f.instance), where)}
		switch f.code {
		case ServiceCleanupFailed:
			p.Summary = "The service " + s.Name + " may have left a mount, an address or other work " + where + "."
			p.Remedy = "Reboot that machine. Or remove what is left there, and then run: rm " +
				input.ShellWord("/run/lock-leader/"+f.instance+".cleanup-failed") +
				" (if lock-leader@ no longer runs there: locksmithctl service forget " + input.ShellOperand(s.Name) + " HOST)"
		case ServiceNotConfined:
			p.Summary = "The service " + s.Name + " could run " + where + " while another machine leads."
		case ServiceSettingConflict:
			p.Summary = "The election changes how the service " + s.Name + " behaves " + where + "."
		default:
			p.Summary = "A part of the service " + s.Name + " has failed " + where + "."
		}
		found.add(p)
	}
}

// instanceOf returns the instance of lock-leader@ on a machine. A candidate without a report does not name its unit.
func instanceOf(s services.Service, c services.Candidate) string {
	return strings.TrimSuffix(cmp.Or(c.Report.Unit, s.Name), ".service")
}
