package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
)

var explainCommand = command{
	Use:   "explain HOST",
	Short: "Show one machine and why it waits",
	Long: `explain shows one machine: whether it needs a reboot, what it waits for, its kernel and system, and its history.
HOST is a hostname, a machine id, or the beginning of one. Without --group, explain looks in all groups.`,
	Example: `  locksmithctl explain web-7
  locksmithctl explain 4f2e -o json`,
	Doing:   "explaining",
	Suggest: anyMachine,
	Args:    cobra.ExactArgs(1),
	Ask: func(r request) (result, error) {
		e, err := r.explainAnywhere(r.Args[0])
		if err != nil {
			return result{}, err
		}
		return result{JSON: e, Text: func(w io.Writer) { render.Explanation(w, r.group.Name(), e, r.inRollouts(&e.Machine)) }}, nil
	},
}

// explainAnywhere explains a machine of the session's group or, unless that group was chosen, of the one group that has it.
func (r request) explainAnywhere(host string) (*plan.Explanation, error) {
	here, errHere := r.explainInGroup(host)
	if !r.searchesAllGroups() {
		return here, errHere
	}
	snapshot, err := r.group.Snapshot(r.Ctx)
	if err != nil {
		return here, errHere
	}

	at := plan.Locate(snapshot, host, time.Now())
	groups := r.groupsFor(at)
	if len(groups) == 0 && errHere != nil {
		groups = at.Similar
	}
	isInOneOther := len(groups) == 1 && groups[0] != r.groupName()
	if !isInOneOther || slices.Contains(at.Slots, r.groupName()) {
		return here, errHere
	}

	r.usualGroup = groups[0]
	if err := r.openGroup(); err != nil {
		return nil, err
	}
	return r.explainInGroup(host)
}

func (r request) explainInGroup(host string) (*plan.Explanation, error) {
	e, err := plan.Explain(r.Ctx, r.group, host, time.Now())
	if err != nil {
		return nil, err
	}
	r.warnIfFull()
	return e, nil
}

// inRollouts says what the rollouts in effect mean for a machine.
func (r request) inRollouts(m *plan.Machine) (lines []string) {
	open, _ := r.reports().InEffect(r.Ctx, r.group.Name(), time.Now()) // none without the permission or an answer
	for _, record := range open {
		status, err := r.reports().Read(r.Ctx, record)
		if err != nil {
			r.warn("cannot tell whether rollout %s includes it: %v", record.ID, err)
			continue
		}

		for _, t := range status.Targets {
			if !t.Identity().Is(m.Identity()) || t.State == report.Skipped {
				continue
			}
			hasNothingToDo := t.State == rollout.Done || status.State.IsOver()
			if hasNothingToDo && status.Binds.Code != "" {
				lines = append(lines, status.Binds.String())
			} else if t.State != rollout.Done {
				text := fmt.Sprintf("%s (%s) is %s, and this machine is %s", record.ID, record.Action(), status.State, t.State)
				lines = append(lines, strings.TrimSuffix(text+": "+t.Why, ": "))
			}
		}
	}
	return lines
}
