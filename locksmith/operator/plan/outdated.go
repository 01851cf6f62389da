package plan

import "github.com/coordd/coordd/locksmith/line"

// OutdatedWarnings says what to do about the agents that slots.GroupView.OutdatedAgents names. It returns one warning, or
// none if there are no such agents.
func OutdatedWarnings(names []string) []string {
	if len(names) == 0 {
		return nil
	}
	return []string{"these agents are too old to obey all rules, so upgrade them to e50cfaa0 first: " + line.Few(names, ", ", maxNamesShown)}
}
