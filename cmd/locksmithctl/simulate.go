package main

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

func simulateCommand(f *pflag.FlagSet) command {
	apply, applySchedule := policyFlags(f), scheduleFlags(f)
	var fleetFile string
	var each time.Duration
	f.StringVar(&fleetFile, "fleet", "", "file with machines, - for standard input")
	f.DurationVar(&each, "each", 5*time.Minute, "how long each machine is down")
	return command{
		Use:   "simulate",
		Short: "Show in which order all machines would reboot",
		Long: `simulate shows when each machine would reboot if all needed a reboot now. It uses the policy of the
group with its windows and holds, and the flags, and assumes that each machine is down for --each. It
ignores the machines' own settings for windows, blockers and failures, and changes nothing.

It takes the machines whose agents respond, or with --fleet those of a file: a YAML or JSON list with
an id and optional hostname, zone, stage, priority and member for each. --fleet needs no store.
The machines that do not respond stay down, unless the policy or a flag has --count-missing=false.`,
		Example: `  locksmithctl simulate --max 3 --per-zone 1
  locksmithctl simulate --fleet machines.yaml --zones 1 --max 10 --each 4m`,
		Doing: "simulating",
		Group: namesGroup,
		Args:  cobra.NoArgs,
		Check: func(request) error {
			if each <= 0 {
				return &failure{text: fmt.Sprintf("--each %v: it must be above 0.", human.Duration(each))}
			}
			return nil
		},
		Run: func(r request) error {
			rules, machines, absent, err := r.simulated(fleetFile)
			if err != nil {
				return err
			}

			apply(&rules.Group)
			applySchedule(&rules.Schedule)
			if err := errors.Join(rules.Group.Check(true), rules.Schedule.Check()); err != nil {
				return &failure{text: "Error simulating: " + err.Error()}
			}
			r.sayPeriods(applySchedule)

			if len(machines) == 0 {
				return &failure{text: "No agent of group " + r.groupName() + " responds.", hint: "To simulate without agents, use --fleet FILE."}
			}
			if !rules.Group.CountsMissing() && len(absent) > 0 {
				r.warn("this leaves out the machines that do not respond: %s", namesOf(absent))
				absent = nil
			}

			order := plan.Simulate(*rules, machines, each, time.Now().UTC().Truncate(time.Second), absent...)
			return r.print(result{JSON: order, Text: func(w io.Writer) { render.Simulation(w, order, len(machines)) }})
		},
	}
}

// simulated returns the machines that reboot, and those that do not respond.
func (r request) simulated(fleetFile string) (rules *slots.Rules, machines []slots.Request, absent []*slots.Obstacle, err error) {
	if fleetFile != "" {
		if machines, err = readFleet(r.cmd.InOrStdin(), fleetFile, r.groupName()); err != nil {
			return nil, nil, nil, &failure{text: "Error reading the fleet: " + err.Error()}
		}
		return &slots.Rules{}, machines, nil, nil
	}
	err = r.callGroup(func(r request) error {
		snapshot, err := r.group.Snapshot(r.Ctx)
		if err != nil {
			return err
		}
		rules = snapshot.Rules(r.groupName()) // adds the group if it has no keys
		known := map[string]bool{}            // machines that were cloned with their id share a position in the queue
		for _, a := range snapshot.Groups[r.groupName()].Agents {
			if !known[a.ID] {
				known[a.ID], machines = true, append(machines, a.Request())
			}
		}
		if holders := snapshot.Groups[r.groupName()].Holders; len(holders) > 0 {
			r.warn("this assumes that all slots are free, but these machines hold one: %s", namesOf(holders))
		}
		for _, a := range snapshot.Absent(r.groupName()) {
			absent = append(absent, a.Obstacle())
		}
		return nil
	})
	return rules, machines, absent, err
}

func namesOf[M interface{ Name() string }](machines []M) string {
	const maxNames = 20
	var names []string
	for _, m := range machines {
		names = append(names, m.Name())
	}
	return line.Printable(line.Few(names, ", ", maxNames))
}
