package plan

import (
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
)

// OutdatedWarning says what to do about the agents that [slots.GroupView.OutdatedAgents] names.
func OutdatedWarning(names []string) string {
	return "these agents are too old to obey all rules, so upgrade them to 05156552 first: " + line.Few(names, ", ", maxNamesShown)
}

// ReleaseWarnings names the agents of Outdated and of IgnoreDefault, if there are any.
func (p *Plan) ReleaseWarnings() (warnings []string) {
	if len(p.Outdated) > 0 {
		warnings = append(warnings, OutdatedWarning(p.Outdated))
	}
	if len(p.IgnoreDefault) > 0 {
		warnings = append(warnings, "these agents are of an earlier release, and go down beside crashed and unhealthy machines until you upgrade them "+
			"or run 'locksmithctl --group "+input.ShellWord(p.Group)+" policy --count-missing': "+line.Few(p.IgnoreDefault, ", ", maxNamesShown))
	}
	return warnings
}
