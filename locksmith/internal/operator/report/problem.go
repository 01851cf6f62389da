package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/operator/plan"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// Kind is the kind of a [Problem].
type Kind string

// The kinds of problem.
const (
	KindFailed  Kind = "failed"  // a drain, a reboot, a restart or a health check has failed
	KindStuck   Kind = "stuck"   // a step takes too long, or cannot begin
	KindMissing Kind = "missing" // the agent does not respond
	KindRefused Kind = "refused" // the agent does not follow the rollout
	KindPaused  Kind = "paused"  // the group, the cluster or another rollout is paused
)

// Problem is something that needs a person. Its texts do not change with the time. They may be other people's.
type Problem struct {
	Kind     Kind        `json:"kind"`
	ID       string      `json:"id,omitempty"` // of the machine; "" if the problem is the group's
	Hostname string      `json:"hostname,omitempty"`
	Why      string      `json:"why"`
	Reasons  reason.List `json:"reasons,omitempty"` // those in Why: the finding, then its causes
	Since    time.Time   `json:"since,omitzero"`    // zero if that is unknown
	Advice   []Advice    `json:"advice,omitempty"`
	Step     string      `json:"-"` // in which the machine is stuck. To get stuck in another one is news
}

// Name returns the machine's host name or id, or "" if the problem is the group's.
func (p *Problem) Name() string { return cmp.Or(p.Hostname, p.ID) }

// Identity returns the machine that has the problem.
func (p *Problem) Identity() machine.Identity {
	return machine.Identity{ID: p.ID, Hostname: p.Hostname}
}

// Because sets Why and Reasons.
func (p *Problem) Because(code reason.Code, finding string, causes ...reason.Reason) {
	p.Reasons = append(reason.List{reason.New(code, finding)}, causes...)
	p.Why = withReasons(p.Reasons[0].String(), p.Reasons[1:].Sentences()...)
}

// groupProblem returns a problem of no single machine.
func groupProblem(code reason.Code, finding string, advice ...Advice) Problem {
	p := Problem{Kind: KindStuck, Advice: advice}
	p.Because(code, finding)
	return p
}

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
	agentUpdating   = "updating"
	agentFailed     = "failed"
)

func overdueUpdate(limit time.Duration) string {
	return "its update has been running for more than " + Duration(limit) + ", and nothing interrupts it; if it hangs, end the hanging process there"
}

// IsRecovering reports whether a machine that has failed only waits for health.stable_for.
func IsRecovering(m *plan.Machine) bool { return m.Reasons.Has(reason.Stabilizing) }

// Diagnose returns why a machine of a group needs a person, or nil. It needs no rollout. stuckAfter is how long one step may take.
func Diagnose(group string, m *plan.Machine, stuckAfter time.Duration, now time.Time) *Problem {
	p := &Problem{Kind: KindStuck, ID: m.ID, Hostname: m.Hostname, Since: m.Since, Advice: []Advice{ExplainAdvice(group, m.Name())}}
	switch {
	case m.Holder != nil && plan.IsUndone(m.Holder) && m.Reasons.Has(reason.DrainFailed, reason.DrainLoop):
		p.Kind, p.Why, p.Reasons, p.Advice = KindFailed, strings.Join(m.Why, "; "), m.Reasons, slotAdvice(m.Holder)
	case m.Holder != nil:
		return diagnoseSlot(m.Holder, m.State != "", stuckAfter, now)
	case m.Standing == plan.Missing:
		p.Kind, p.Advice = KindMissing, []Advice{ForgetAdvice(group, m.Name())}
		p.Because(reason.NoAgent, "its agent does not respond: the machine is off or cut off")
	case m.Standing == plan.Settled:
		return diagnoseHealth(group, m, stuckAfter, now)
	case m.AwaitsKernel() && now.Sub(m.Since) > stuckAfter:
		p.Because(reason.Overdue, "it has been waiting for more than "+Duration(stuckAfter), m.Reasons...)
		p.Since = m.Since.Add(stuckAfter)
	case m.Standing != plan.Kept, m.IsBound():
		return nil
	case m.State == agentUpdating && now.Sub(m.Since) > stuckAfter: // somebody has released its slot
		p.Because(reason.Overdue, overdueUpdate(stuckAfter), m.Reasons...)
		p.Since = m.Since.Add(stuckAfter)
	case m.State == agentBackingOff:
		p.Kind = KindFailed
		p.Because(reason.ActionFailed, "its attempt to reboot has failed", m.Reasons...)
	case m.State == agentBlocked && now.Sub(m.Since) > stuckAfter:
		p.Because(reason.Overdue, "it has been blocked for more than "+Duration(stuckAfter), m.Reasons...)
		p.Since = m.Since.Add(stuckAfter)
	case m.State == agentClosed && m.Opens.IsZero():
		p.Because(reason.NoWindow, "no window will open for it", m.Reasons...)
	default:
		return nil
	}
	return p
}

// diagnoseSlot finds a slot that will not be released without a person.
func diagnoseSlot(r *slots.Record, hasAgent bool, stuckAfter time.Duration, now time.Time) *Problem {
	p := &Problem{Kind: KindStuck, ID: r.ID, Hostname: r.Hostname, Since: r.PhaseSince.Add(stuckAfter), Advice: slotAdvice(r)}
	isRestart := r.TakenBy == slots.TakenByRestart
	switch limit := Duration(stuckAfter); {
	case plan.HasFailed(r):
		p.Kind, p.Since = KindFailed, r.PhaseSince
		p.Because(slotFailure(r))
		return p
	case !now.After(p.Since):
		return nil
	case r.TakenBy == slots.TakenByOperator:
		p.Because(reason.Overdue, withReasons("it has had a slot for more than "+limit, r.Reason))
	case isRestart:
		p.Because(reason.Overdue, "its "+cmp.Or(r.Reason, "restart")+" has not ended within "+limit)
	case r.Phase == slots.Updating && hasAgent:
		p.Because(reason.Overdue, overdueUpdate(stuckAfter))
	case r.Phase == slots.Rebooting: // the status of its agent may outlast it by a minute
		p.Because(reason.Overdue, "it has not come back within "+limit+" of its reboot")
	case r.TakenBy == slots.TakenByAgent && !hasAgent:
		p.Because(reason.NoAgent, "it has a slot, and its agent does not respond")
	case plan.IsUndone(r):
		p.Because(reason.StayedUp, withReasons("it has not rebooted, and is not healthy "+limit+" after its drain ended", r.Note))
	default:
		p.Because(reason.Overdue, withReasons(fmt.Sprintf("its slot has been in phase %s for more than %s", r.Phase, limit), r.Note))
	}
	p.Step = string(r.Phase)
	return p
}

func slotFailure(r *slots.Record) (code reason.Code, finding string) {
	switch {
	case r.TakenBy == slots.TakenByRestart:
		return reason.Unhealthy, "it is not healthy after its " + cmp.Or(r.Reason, "restart") + ": " + r.Failed
	case r.StayedUp && !plan.HasFailedUpdate(r):
		return reason.StayedUp, plan.StayedUp().String() + ": " + r.Failed
	case r.Updated: // the failure says so
		return reason.Other, r.Failed
	case plan.NeverWentDown(r):
		return reason.Unhealthy, "it has not rebooted, but " + r.Failed
	}
	return reason.Unhealthy, "it is not healthy after its reboot: " + r.Failed
}

// slotAdvice returns what helps a machine that keeps its slot. The commands that only look come first: the slot may be all that
// keeps the next machine from the same fault.
func slotAdvice(r *slots.Record) []Advice {
	advice := []Advice{ExplainAdvice(cmp.Or(r.Home, r.Group), r.Name())}
	switch unit := r.RestartedUnit(); {
	case r.Phase == slots.Updating:
		return append(advice, Advice{"if it is lost", UnlockCommand(r)})
	case unit != "":
		advice = append(advice, readLog(unit))
	case r.TakenBy == slots.TakenByAgent:
		advice = append(advice, readLog("locksmithd"))
	}
	return append(advice, Advice{"to risk the next one", UnlockCommand(r)})
}

// lookAdvice returns the commands that show what is wrong with a machine, and change nothing.
func lookAdvice(group, name string) []Advice {
	return []Advice{ExplainAdvice(group, name), readLog("locksmithd")}
}

func readLog(unit string) Advice { return Advice{"to see why, there", "journalctl -u " + word(unit)} }

// ExplainAdvice returns the command that says why a machine waits.
func ExplainAdvice(group, name string) Advice {
	return Advice{"for details", command("--group "+word(group)+" explain", name)}
}

// ForgetAdvice returns the command that takes a machine off the list.
func ForgetAdvice(group, name string) Advice {
	return Advice{"if it is gone for good", ForgetCommand(group, name)}
}

// DamageAdvice returns the command that removes a key which cannot be read.
func DamageAdvice(d *slots.DamagedError) Advice {
	if d.ID != "" {
		return Advice{"when you have checked the machine", command("--group "+word(d.Group)+" unlock --force --reason unreadable", d.ID)}
	}
	return Advice{"if no newer release has written it; then set its limits again", "coordctl del " + word(d.Key)}
}

// LimitAdvice returns the command that lets one machine of a group or, with "", of the cluster go down.
func LimitAdvice(group string) Advice {
	if group == "" {
		return Advice{"to go on", "locksmithctl policy --cluster --max 1"}
	}
	return Advice{"to go on", "locksmithctl --group " + word(group) + " set-max 1"}
}

// diagnoseExpiry returns the problem that a rollout has expired while it was paused.
func diagnoseExpiry(id string) Problem {
	return Problem{
		Kind: KindPaused, Why: "rollout " + id + " has expired while it was paused, so its machines do not reboot, not even for their own updates",
		Reasons: reason.List{{Code: reason.RolloutExpired, Subject: id}}, Advice: []Advice{{"to let them reboot", command("rollout cancel", id)}},
	}
}

// ForgetCommand returns the command after which nobody waits for a machine.
func ForgetCommand(group, name string) string { return command("--group "+word(group)+" forget", name) }

// UnlockCommand returns the command that releases a slot.
func UnlockCommand(r *slots.Record) string {
	return command("--group "+word(r.Group)+" unlock", r.Name())
}

// DiagnosePause returns the problem that a group or, with "", the cluster is paused.
func DiagnosePause(group string, pause *slots.Pause) Problem {
	what, flags := "the cluster", "--cluster"
	if group != "" {
		what, flags = "group "+group, "--group "+word(group)
	}
	p := Problem{Kind: KindPaused, Since: pause.Since, Advice: []Advice{{"to go on", "locksmithctl resume " + flags}}}
	p.Because(reason.Paused, withReasons(what+" is paused by "+pause.By, pause.Reason))
	return p
}

// failure returns the problem of a machine that has reported a failure.
func failure(m *Machine) *Problem {
	p := &Problem{Kind: KindFailed, ID: m.ID, Hostname: m.Hostname, Why: m.Why, Reasons: m.Reasons}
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
func command(words, name string) string {
	if strings.HasPrefix(name, "-") {
		words += " --"
	}
	return "locksmithctl " + words + " " + word(name)
}

// word returns a text as one word for a shell.
func word(text string) string { return input.ShellWord(line.Printable(text)) }
