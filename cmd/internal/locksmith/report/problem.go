package report

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/plan"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// Kind is the kind of a [Problem].
type Kind string

// The kinds of problem.
const (
	KindFailed  Kind = "failed"  // a drain, a reboot, a restart or a health check has failed
	KindStuck   Kind = "stuck"   // a step takes too long, or cannot begin
	KindMissing Kind = "missing" // the agent does not respond
	KindRefused Kind = "refused" // the agent does not follow the rollout
	KindPaused  Kind = "paused"  // the group or the cluster is paused
)

// Problem is something that needs a person. Its texts do not change with the time. They may be other people's.
type Problem struct {
	Kind     Kind      `json:"kind"`
	ID       string    `json:"id,omitempty"` // of the machine; "" if the problem is the group's
	Hostname string    `json:"hostname,omitempty"`
	Why      string    `json:"why"`
	Since    time.Time `json:"since,omitzero"` // zero if that is unknown
	Advice   []Advice  `json:"advice,omitempty"`
	Step     string    `json:"-"` // in which the machine is stuck. To get stuck in another one is news
}

// Name returns the machine's host name or id, or "" if the problem is the group's.
func (p *Problem) Name() string { return cmp.Or(p.Hostname, p.ID) }

// Advice is a command that helps.
type Advice struct {
	When    string `json:"when"`    // such as "if it is gone for good"
	Command string `json:"command"` // for a shell
}

// States of an agent, as in its status.
const (
	agentClosed     = "closed"
	agentBlocked    = "blocked"
	agentBackingOff = "backing off"
	agentFailed     = "failed"
)

// isRecovering reports whether a machine that has failed only waits for health.stable_for.
func isRecovering(m *plan.Machine) bool {
	return slices.ContainsFunc(m.Why, func(why string) bool { return strings.HasPrefix(why, "all checks pass") })
}

// Diagnose returns why a machine of a group needs a person, or nil. It needs no rollout. stuckAfter is how long one step may take.
func Diagnose(group string, m *plan.Machine, stuckAfter time.Duration, now time.Time) *Problem {
	p := &Problem{Kind: KindStuck, ID: m.ID, Hostname: m.Hostname, Since: m.Since}
	isLate := now.Sub(m.Since) > stuckAfter
	explain := []Advice{{"for details", command("--group "+word(group)+" explain", m.Name())}}
	switch {
	case m.Holder != nil:
		return diagnoseSlot(m.Holder, m.State != "", stuckAfter, now)
	case m.Standing == plan.Missing:
		p.Kind, p.Why = KindMissing, "its agent does not respond: the machine is off or cut off"
		p.Advice = []Advice{{"if it is gone for good", forget(group, m.Name())}}
	case m.Standing != plan.Kept:
		return nil
	case m.State == agentBackingOff:
		p.Kind, p.Why, p.Advice = KindFailed, withReasons("its attempt to reboot has failed", m.Why...), explain
	case m.State == agentBlocked && isLate:
		p.Why, p.Advice = withReasons("it has been blocked for more than "+Duration(stuckAfter), m.Why...), explain
		p.Since = m.Since.Add(stuckAfter)
	case m.State == agentClosed && m.Opens.IsZero():
		p.Why, p.Advice = withReasons("no window will open for it", m.Why...), explain
	default:
		return nil
	}
	return p
}

// diagnoseSlot is Diagnose for the holder of a slot.
func diagnoseSlot(r *slots.Record, hasAgent bool, stuckAfter time.Duration, now time.Time) *Problem {
	p := &Problem{Kind: KindStuck, ID: r.ID, Hostname: r.Hostname, Since: r.PhaseSince.Add(stuckAfter)}
	p.Advice = []Advice{{"to free its slot", unlock(r)}}
	action := "reboot"
	if r.TakenBy == slots.TakenByRestart {
		action = cmp.Or(r.Reason, "restart")
	}
	switch limit := Duration(stuckAfter); {
	case r.Failed != "" && action == "reboot" && plan.NeverWentDown(r):
		p.Kind, p.Why, p.Since = KindFailed, "it has not rebooted, but "+r.Failed, r.PhaseSince
	case r.Failed != "":
		p.Kind, p.Why, p.Since = KindFailed, "it is not healthy after its "+action+": "+r.Failed, r.PhaseSince
	case !now.After(p.Since):
		return nil
	case r.TakenBy == slots.TakenByOperator:
		p.Why = withReasons("it has had a slot for more than "+limit, r.Reason)
	case action != "reboot":
		p.Why = "its " + action + " has not ended within " + limit
	case r.Phase == slots.Rebooting: // the status of its agent may outlast it by a minute
		p.Why = "it has not come back within " + limit + " of its reboot"
	case r.TakenBy == slots.TakenByAgent && !hasAgent:
		p.Why = "it has a slot, and its agent does not respond"
	default:
		p.Why = withReasons(fmt.Sprintf("its slot has been in phase %s for more than %s", r.Phase, limit), r.Note)
	}
	if p.Kind == KindStuck {
		p.Step = string(r.Phase)
	}
	return p
}

func forget(group, machine string) string { return command("--group "+word(group)+" forget", machine) }

func unlock(r *slots.Record) string { return command("--group "+word(r.Group)+" unlock", r.Name()) }

// DiagnosePause returns the problem that a group or, with "", the cluster is paused.
func DiagnosePause(group string, pause *slots.Pause) Problem {
	what, flags := "the cluster", "--cluster"
	if group != "" {
		what, flags = "group "+group, "--group "+word(group)
	}
	return Problem{
		Kind: KindPaused, Why: withReasons(what+" is paused by "+pause.By, pause.Reason), Since: pause.Since,
		Advice: []Advice{{"to go on", "locksmithctl resume " + flags}},
	}
}

// failure returns the problem of a machine that has reported a failure.
func failure(m *Machine) *Problem {
	p := &Problem{Kind: KindFailed, ID: m.ID, Hostname: m.Hostname, Why: m.Why}
	if len(m.Steps) > 0 {
		p.Since = m.Steps[len(m.Steps)-1].At
	}
	return p
}

func withReasons(text string, reasons ...string) string {
	if reasons = slices.DeleteFunc(slices.Clone(reasons), func(why string) bool { return why == "" }); len(reasons) > 0 {
		return text + ": " + strings.Join(reasons, "; ")
	}
	return text
}

// Duration returns a duration in whole seconds, without units that are 0 at its end: 15m, 1h30m, 45s.
func Duration(d time.Duration) string {
	text := d.Round(time.Second).String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

// command returns a command of locksmithctl about a machine. People paste it into a shell, and machines choose their names.
func command(words, machine string) string {
	if strings.HasPrefix(machine, "-") {
		words += " --"
	}
	return "locksmithctl " + words + " " + word(machine)
}

var plainWord = regexp.MustCompile(`^[\w./:@-]+$`)

// word returns a text as one word for a shell.
func word(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(line.Printable(text), "'", `'\''`) + "'"
}
