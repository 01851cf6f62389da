package systemd

import (
	"os"
	"slices"
)

// condition is a line such as ConditionPathExists=. The fields are in the order of D-Bus.
type condition struct {
	Type              string
	Triggers, Negates bool // the prefixes "|" and "!"
	Value             string
	State             int32 // of its last test: negative if it has failed, and 0 if that is unknown
}

// hasFailedByNegation reports whether it is certain that a negated one of these conditions has made systemd skip their unit.
func hasFailedByNegation(conditions []condition) bool {
	var suspects []condition
	for _, c := range conditions {
		if c.State >= 0 {
			continue
		}
		if !c.Triggers { // it decides alone, unlike one with "|"
			return c.Negates
		}
		suspects = append(suspects, c)
	}

	// After a daemon-reload, systemd still knows that the unit was skipped, but not by which condition.
	if len(suspects) == 0 {
		if slices.ContainsFunc(conditions, condition.forbidsExistingPath) {
			return true
		}
		suspects = conditions
	}
	return len(suspects) > 0 && !slices.ContainsFunc(suspects, func(c condition) bool { return !c.Negates })
}

// forbidsExistingPath reports whether the condition is a ConditionPathExists=! that keeps its unit from starting now.
func (c condition) forbidsExistingPath() bool {
	if c.Type != "ConditionPathExists" || !c.Negates || c.Triggers {
		return false
	}

	_, err := os.Stat(c.Value)
	return err == nil
}
