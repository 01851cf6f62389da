package notify

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/human"
)

// This file has the event, and its text for people. Names and reasons come from the machines, and a fleet can have thousands with
// the same problem. So every part is cut to a limit, and machines with the same reason share a line.

// Event is one message. Its JSON is promised to the users of the format json.
type Event struct {
	ID      string    `json:"id"`
	Kind    Kind      `json:"event"`
	Time    time.Time `json:"time"` // when a notifier noticed it
	Group   string    `json:"group"`
	Rollout string    `json:"rollout,omitempty"`
	Summary string    `json:"summary,omitempty"`
	Repeats bool      `json:"repeats,omitempty"` // the event of a machine has told this already, so only programs get it

	Problems []report.Problem `json:"problems,omitempty"` // the first maxProblems
	More     int              `json:"more,omitempty"`     // problems that are left out
}

// Kind is the type of an [Event].
type Kind string

// The kinds of event. Further ones are "rollout_" and an outcome of [report.State], and "machine_" and a [report.Kind].
const (
	rolloutStarted Kind = "rollout_started"
	rolloutDone    Kind = "rollout_done"
	breakerOpen    Kind = "breaker_open"
	test           Kind = "test"
)

func machineKind(k report.Kind) Kind  { return Kind("machine_" + k) }
func outcomeKind(s report.State) Kind { return Kind("rollout_" + s) }

func (k Kind) isOfMachine() bool { return strings.HasPrefix(string(k), "machine_") }

// needsPerson reports whether an operator has to act on events of this kind.
func (k Kind) needsPerson() bool {
	return !slices.Contains([]Kind{rolloutStarted, rolloutDone, outcomeKind(report.Canceled), test}, k)
}

// title returns the kind in words. It keeps only letters, because the kind was read from the store. So no format needs to escape it.
func (k Kind) title() string {
	return "locksmith: " + strings.Map(func(r rune) rune {
		if r < 'a' || r > 'z' {
			return ' '
		}
		return r
	}, line.Of(string(k), maxName))
}

// Limits of an event, and of its text in bytes. ntfy makes an attachment of a message above 4,096 bytes.
const (
	maxProblems = 10
	maxAdvised  = 3 // causes of one message for which it has commands
	maxCodes    = 3 // of one problem
	maxCode     = 30
	maxName     = 100
	maxWhy      = 600
	maxLine     = 700
	maxText     = 3500
)

// add adds problems, cut to the limits. Those beyond maxProblems are only counted.
func (e *Event) add(problems []report.Problem) {
	for _, p := range problems {
		if len(e.Problems) >= maxProblems {
			e.More++
			continue
		}

		p.Hostname, p.Why = line.Of(p.Hostname, setting.MaxTextBytes), line.Of(p.Why, maxWhy)
		if _, err := p.Since.MarshalJSON(); err != nil { // machines report their own times
			p.Since = time.Time{}
		}
		p.Reasons = codesOf(p.Reasons)
		e.Problems = append(e.Problems, p)
	}
}

// codesOf returns the first reasons with only their codes. The ledger must stay small, and Why has their sentences.
func codesOf(reasons reason.List) (codes reason.List) {
	for _, r := range reasons[:min(len(reasons), maxCodes)] {
		codes = append(codes, reason.Reason{Code: reason.Code(line.Of(string(r.Code), maxCode))})
	}
	return codes
}

// lines returns the message for people, without its title.
func (e *Event) lines() []string {
	// The first line says what the event is about.
	about := "Group " + line.Of(e.Group, maxName)
	if e.Rollout != "" {
		about += ", rollout " + line.Of(e.Rollout, maxName)
	}
	if n := len(e.Problems) + e.More; e.Kind.isOfMachine() && n > 1 {
		about += fmt.Sprintf(": %d machines", n)
	}
	if e.Summary != "" {
		about += ": " + line.Of(e.Summary, maxLine)
	}
	lines := []string{about}

	// Each cause follows, as long as it fits. The rest is counted.
	more := len(e.Problems) + e.More
	causes := byCause(e.Problems)
	for _, alike := range causes {
		text := describe(alike, len(causes) <= maxAdvised)
		if len(strings.Join(lines, "\n"))+len(strings.Join(text, "\n")) > maxText {
			break
		}
		lines = append(lines, text...)
		more -= len(alike)
	}
	if more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}

	return append(lines, fmt.Sprintf("Event %s, %s", line.Of(e.ID, maxName), human.Time(e.Time.UTC())))
}

// byCause groups the problems that have the same reason.
func byCause(problems []report.Problem) (causes [][]report.Problem) {
	for _, p := range problems {
		i := slices.IndexFunc(causes, func(alike []report.Problem) bool { return alike[0].Why == p.Why })
		if i < 0 {
			causes = append(causes, []report.Problem{p})
		} else {
			causes[i] = append(causes[i], p)
		}
	}
	return causes
}

// describe returns the lines for problems with one reason. The commands are those for the first machine.
func describe(alike []report.Problem, withAdvice bool) []string {
	var names []string
	for _, p := range alike {
		if name := p.Name(); name != "" {
			names = append(names, line.Of(name, maxName))
		}
	}
	text := line.Of(alike[0].Why, maxWhy)
	if len(names) > 0 {
		text = strings.Join(names, ", ") + ": " + text
	}

	lines := []string{"- " + text}
	for _, a := range alike[0].Advice {
		if advice := "  " + line.Printable(a.When+": "+a.Command); withAdvice && len(advice) <= maxLine { // a command must not be cut
			lines = append(lines, advice)
		}
	}
	return lines
}
