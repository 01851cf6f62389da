package host

import (
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/coordv1"
)

// askQuorum forbids a reboot if the remaining members of the store would not be a healthy
// quorum. It ignores machines without a member.
func (h *Host) askQuorum(ctx context.Context) ([]string, error) {
	o, err := observe(ctx, h.Store, h.Settings.Machine.StoreMember, min(statusTimeout, h.Settings.Blockers.Timeout/2))
	if err != nil {
		return nil, err
	}
	return quorumReasons(o), nil
}

// QuorumTimeout leaves [WhyNotRestart] time for an election and for members that do not answer.
const QuorumTimeout = 6 * statusTimeout

// WhyNotRestart returns why the member of the store on this machine must not restart now, or nil. setting is as for [Member].
//
// The rule is that of the quorum blocker. One or two voters lose their quorum whenever one stops, and waiting does not
// help unless coordd is about to replace a voter. They may restart if blocker, the setting blockers.quorum, is false.
func WhyNotRestart(ctx context.Context, store *clientv3.Client, setting string, blocker bool) ([]string, error) {
	return whyNotRestart(ctx, store, setting, blocker, statusTimeout)
}

// whyNotRestart is [WhyNotRestart] with the time that each member has to answer.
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
