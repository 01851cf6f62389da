// Package quorum keeps reboots and restarts from taking the quorum of the store away.
package quorum

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/coordd/coordd/cmd/internal/locksmith/config"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
)

// DefaultTimeout leaves [Guard.Check] time for an election and for members that do not answer.
const DefaultTimeout = 6 * statusTimeout

// Guard protects the quorum from one action: the reboot of a machine, or the restart of one of its units.
type Guard struct {
	Store   *clientv3.Client // nil: there is none
	Prefix  string
	Machine slots.Record  // ID, Group, Hostname and BootID
	Setting string        // machine.store_member; "": auto
	Unit    string        // "": the whole machine goes down
	Stops   string        // --member: the member that the restart of Unit stops, auto or none; "": find out
	Strict  bool          // also refuse with one or two voters
	Timeout time.Duration // of Check; 0: DefaultTimeout
}

// Member returns the value for [slots.Record.Member]. It writes nothing.
func (g *Guard) Member(ctx context.Context) (string, error) {
	all, local, err := membersHere(ctx, g.Store, g.setting())
	for _, m := range all {
		if local[m.ID] && !m.IsLearner {
			return nameOf(m, all), nil
		}
	}
	return "", err
}

// Check returns why the action must wait, or nil. No answer is a reason too.
func (g *Guard) Check(ctx context.Context) (reasons reason.List) {
	const maxDetail = 500 // bytes
	timeout := cmp.Or(g.Timeout, DefaultTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("%w after %v", context.DeadlineExceeded, timeout))
	defer cancel()
	details, err := g.check(ctx, min(statusTimeout, timeout/2))
	if err != nil {
		details = append(details, "no answer, so it blocks: "+err.Error())
	}
	for _, detail := range details {
		reasons = append(reasons, reason.New(reason.Quorum, line.Of(detail, maxDetail)))
	}
	return reasons
}

func (g *Guard) check(ctx context.Context, timeout time.Duration) ([]string, error) {
	setting := g.setting()
	if g.Unit != "" || !g.Strict {
		return whyNotRestart(ctx, g.Store, setting, g.Strict, timeout)
	}
	o, err := observe(ctx, g.Store, setting, timeout)
	return quorumReasons(o), err
}

// whyNotRestart lets one of one or two voters stop, unless blocker is set.
func whyNotRestart(ctx context.Context, store *clientv3.Client, setting string, blocker bool, timeout time.Duration) ([]string, error) {
	o, err := observe(ctx, store, setting, timeout)
	if err != nil {
		return nil, err
	}
	why := o.whyNotStop()
	const fewestToLoseOne = 3
	if why == nil || len(o.voters()) >= fewestToLoseOne {
		return why, nil
	}
	if blocker {
		return append(why, "to restart it anyway, set blockers.quorum to false"), nil
	}
	plan, err := coordv1.NewVotersClient(store.ActiveConnection()).Plan(ctx, &coordv1.PlanRequest{})
	if err != nil && grpcstatus.Code(err) != codes.Unimplemented {
		return nil, fmt.Errorf("ask the store for its voters: %w", err)
	}
	if plan.GetAtRisk() == "" {
		return nil, nil
	}
	return why, nil
}

// quorumReasons returns why the local members must not go down: the others are no healthy quorum, or the store has an alarm.
func quorumReasons(o observation) []string {
	voters := o.voters()
	if !slices.ContainsFunc(voters, func(m *coordv1.MemberView) bool { return slices.Contains(o.local, m.GetId()) }) {
		return nil // learners do not count for the quorum
	}
	var alarms []string
	for _, m := range voters {
		if s := m.GetState().GetStatus(); s.GetLeader() != 0 { // a member without a leader reports only that
			alarms = append(alarms, s.GetErrors()...)
		}
	}
	why := o.whyNotStop()
	if why == nil && len(alarms) > 0 {
		why = []string{"the store has an alarm"}
	}
	slices.Sort(alarms)
	for _, alarm := range slices.Compact(alarms) {
		why = append(why, "the store says: "+alarm)
	}
	return why
}

func (g *Guard) setting() string {
	name, _, _ := strings.Cut(strings.TrimSuffix(g.Unit, ".service"), "@")
	if !slices.Contains([]string{"", "coordd", "coordd.socket", "etcd", "etcd-member"}, name) {
		return cmp.Or(g.Stops, config.MemberNone)
	}
	return cmp.Or(g.Stops, g.Setting, config.MemberAuto)
}
