// Package overview sums up the machines and rollouts of all groups, and names those that need a person. It judges as
// 'locksmithctl rollout status' and the notifications do.
//
// This package is not meant for users, and may change in any release.
package overview

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// Kind is the number of a code of [Finding]. A code without a number of its own has that of MachineStuck.
type Kind int

// The kinds.
const (
	MachineFailed   Kind = iota // its drain, reboot, restart or health check has failed
	MachineStuck                // a step takes too long, or cannot begin
	MachineMissing              // the monitor has confirmed that its agent is gone
	MachineSilent               // its agent does not respond, and nobody has confirmed that yet
	SettingsInvalid             // it needs a reboot, and its agent cannot use its files
	TriggerFails                // it cannot find out whether it needs a reboot
	RebootOverdue               // it has needed a reboot for [OverdueAfter]
	RebootsPaused               // a pause or a limit of 0 stops a group, or all
	RecordDamaged               // a key cannot be read
	MemberShared                // several machines name one member of the store as their own

	RolloutFailed
	RolloutStuck
	RolloutPaused

	MachineUnhealthy // its checks fail while it has no slot, or a unit has failed since its reboot or update
	AgentsOutdated   // agents of an earlier release do not obey the policy of their group
)

var kinds = map[report.Code]Kind{
	report.MachineFailed:    MachineFailed,
	report.MachineStuck:     MachineStuck,
	report.MachineMissing:   MachineMissing,
	report.MachineSilent:    MachineSilent,
	report.MachineUnhealthy: MachineUnhealthy,
	report.SettingsInvalid:  SettingsInvalid,
	report.TriggerFails:     TriggerFails,
	report.RebootOverdue:    RebootOverdue,
	report.RebootsPaused:    RebootsPaused,
	report.RecordDamaged:    RecordDamaged,
	report.MemberShared:     MemberShared,
	report.AgentsOutdated:   AgentsOutdated,
	report.RolloutFailed:    RolloutFailed,
	report.RolloutStuck:     RolloutStuck,
	report.RolloutPaused:    RolloutPaused,
}

func kindOf(code report.Code) Kind {
	if kind, ok := kinds[code]; ok {
		return kind
	}
	return MachineStuck
}

// Finding is something that needs a person. Its texts may be other people's.
type Finding struct {
	Code    string // as 'coordctl status' prints it, such as "machine_failed"
	Kind    Kind
	Group   string // "" for all groups
	Subject string // a machine, a rollout or a key
	Why     string
	Advice  []Advice
	Root    string // an opaque key that findings with the same cause share; may be ""
	Member  string // of the store: the name of one that a silent or missing machine has run, or the ID in a claim
}

// Advice is a command that helps.
type Advice struct {
	When    string // such as "if it is gone for good"
	Command string // for a shell
}

// Overview is the state of a fleet.
type Overview struct {
	Groups   int // that have machines
	Machines int
	Down     int // machines with a slot
	Waiting  int // machines without a slot that need a reboot or an update, or wait for a restart
	Absent   int // machines without a slot whose agents do not respond

	DownSince time.Time // when the oldest of those slots was taken

	Rollouts []Rollout // that are in effect, the oldest first
	Findings []Finding
}

// Rollout says how far a rollout is.
type Rollout struct {
	ID, Group string
	State     string // such as "running"
	Progress  string // such as "47 of 50 done, 1 failed"
}

// Read returns the overview of the fleet below a prefix. It needs only the KV service of the client.
func Read(ctx context.Context, c *clientv3.Client, prefix string, now time.Time) (*Overview, error) {
	reader := report.NewReader(c, prefix)
	fleet, err := reader.Fleet(ctx)
	if err != nil {
		return nil, err
	}
	rollouts, err := reader.InEffect(ctx, "", now)
	if err != nil {
		return nil, err
	}
	claims, _, err := slots.NewFleet(c, prefix).MemberClaims(ctx)
	if err != nil {
		return nil, err
	}

	o := &Overview{}
	o.addCluster(fleet)
	o.addClaims(claims, fleet)
	machines := census{}
	for _, group := range slices.Sorted(maps.Keys(fleet.Groups)) {
		p := plan.Of(fleet, group, now)
		o.addGroup(p, stuckAfter(rollouts, group), now)
		machines.add(p, fleet.Groups[group].Queue)
	}
	machines.sumUp(o)
	for _, r := range rollouts {
		status, err := reader.ReadWith(ctx, r, fleet, now)
		if damaged, ok := errors.AsType[*slots.DamagedError](err); ok {
			o.addDamagedRollout(r, damaged)
			continue
		}
		if err != nil {
			return nil, err
		}
		o.addRollout(status)
	}
	return o, nil
}

func (o *Overview) add(code report.Code, group, subject, why string, advice ...report.Advice) {
	o.addWithRoot("", code, group, subject, why, advice...)
}

func (o *Overview) addWithRoot(root string, code report.Code, group, subject, why string, advice ...report.Advice) {
	f := Finding{Code: string(code), Kind: kindOf(code), Group: group, Subject: subject, Why: why, Root: root}
	for _, a := range advice {
		f.Advice = append(f.Advice, Advice(a))
	}
	o.Findings = append(o.Findings, f)
}
