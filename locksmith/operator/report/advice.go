package report

import (
	"cmp"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// This file has the commands that problems suggest. Operators paste them, so every name in them is quoted for a shell.

// Advice is a command that helps.
type Advice struct {
	When    string `json:"when"`    // such as "if it is gone for good"
	Command string `json:"command"` // for a shell
}

// slotAdvice returns what helps a machine that keeps its slot. The commands that only look come before the unlock: the slot may be
// all that keeps the next machine from the same fault.
func slotAdvice(r *slots.Record) []Advice {
	advice := []Advice{explainAdvice(cmp.Or(r.Home, r.Group), r.Name())}
	switch unit := r.RestartedUnit(); {
	case r.Phase == slots.Updating:
		return append(advice, Advice{"if it is lost", UnlockCommand(r)})
	case unit != "":
		advice = append(advice, readLog(unit))
	case r.TakenBy == slots.TakenByAgent:
		advice = append(advice, readLog("locksmithd"))
	// A FleetLock client has asked again instead of rebooting. After an unlock alone it could take the slot again, so suggest a hold.
	case plan.IsDelayed(r):
		hold := slots.Locksmithctl("--group "+input.ShellWord(r.Group)+" hold --for 1d --reason stuck", r.ID)
		advice = append(advice, readLog("zincati"), Advice{"to refuse its requests for a day", hold})
	}
	return append(advice, Advice{"to risk the next one", UnlockCommand(r)})
}

// lookAdvice returns the commands that show what is wrong with a machine, and change nothing.
func lookAdvice(group, name string) []Advice {
	return []Advice{explainAdvice(group, name), readLog("locksmithd")}
}

func readLog(unit string) Advice {
	return Advice{"on that machine", "journalctl -u " + input.ShellWord(unit)}
}

// explainAdvice returns the command that says why a machine waits.
func explainAdvice(group, name string) Advice {
	return Advice{"for details", slots.Locksmithctl("--group "+input.ShellWord(group)+" explain", name)}
}

// forgetAdvice returns the command that takes a machine off the list.
func forgetAdvice(group string, m *plan.Machine) Advice {
	return Advice{"if it is gone for good or no longer runs an agent", m.ForgetCommand(group)}
}

// UnlockCommand returns the command that releases a slot.
func UnlockCommand(r *slots.Record) string { return slots.UnlockCommand(r.Group, r.Name()) }

func startAgent() Advice { return Advice{"there, if the machine runs", "systemctl restart locksmithd"} }

func checkThere() Advice { return Advice{"there", "locksmithd check"} }

// unhealthyAdvice returns what helps with a machine that has an agent and no slot, and is not healthy.
func unhealthyAdvice(group string, m *plan.Machine) []Advice {
	advice := lookAdvice(group, m.Name())
	switch {
	case m.Forgotten:
		return advice
	case m.Down:
		return append(advice, Advice{"to let others go down", m.ForgetCommand(group)})
	}
	return append(advice, Advice{"to make others wait", "locksmithctl --group " + input.ShellWord(group) + " policy --count-missing"})
}
