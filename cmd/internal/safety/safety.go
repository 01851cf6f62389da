// Package safety has the preconditions of advice. From the state of the members, it says whether an operator may change the
// cluster or restart members now. Each reason is a clause for people; "" means that nothing is in the way.
package safety

import (
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/proto/coordv1"
)

const twoClusters = "there are two clusters"

// SecondClusters returns a clause for each sign that another cluster serves beside this one.
func SecondClusters(view *coordv1.ObserveMembersResponse) []string {
	signs := slices.Clone(view.GetOtherClusters())
	for _, m := range view.GetMembers() {
		if m.GetSecondCluster() {
			signs = append(signs, "the machine of "+m.Label()+" serves a cluster of its own")
		}
		if urls := m.GetState().GetClaimedBy(); len(urls) > 0 {
			signs = append(signs, m.Label()+" serves this cluster, but the cluster of "+strings.Join(urls, ", ")+" counts it as a member")
		}
	}
	return signs
}

// WhyNotChange returns why a command that changes the store or its members would fail now, or might destroy what a recovery needs.
func WhyNotChange(view *coordv1.ObserveMembersResponse) string {
	if len(SecondClusters(view)) > 0 {
		return twoClusters
	}
	healthy := 0
	for _, m := range view.GetMembers() {
		fault, text := view.FaultOf(m)
		if fault == coordv1.FaultDamaged {
			return m.Label() + " " + text
		}
		if fault == coordv1.FaultNone && !m.GetIsLearner() {
			healthy++
		}
	}
	if healthy < view.Quorum() || view.Leader() == nil {
		return "too few voters are healthy"
	}
	return ""
}

// WhyNotRestart returns why the restart of a member might stop the cluster or lose data, or why the member might not return.
func WhyNotRestart(view *coordv1.ObserveMembersResponse, m *coordv1.MemberView, now time.Time) string {
	if why := whyNoReturn(view, m, now); why != "" {
		return why
	}
	if view.WhyNotStop(m.GetId()) == nil {
		return ""
	}
	for _, other := range view.Voters() {
		if fault, _ := view.FaultOf(other); other != m && fault != coordv1.FaultNone {
			return other.Label() + " is not healthy, so the quorum needs " + m.Label()
		}
	}
	return "the quorum needs " + m.Label()
}

// whyNoReturn finds the troubles that a member survives only while it keeps its open files and connections.
func whyNoReturn(view *coordv1.ObserveMembersResponse, m *coordv1.MemberView, now time.Time) string {
	switch {
	case len(SecondClusters(view)) > 0:
		return twoClusters
	case len(m.GetState().GetMissingFiles()) > 0:
		return m.Label() + " has lost its data files"
	case m.GetState().GetSecret().GetError() != "":
		return m.Label() + " cannot use its secret file"
	}
	hasPassed := func(seconds int64) bool { return seconds != 0 && seconds <= now.Unix() }
	for _, peer := range view.GetMembers() {
		if peer.GetState().GetCertificateError() != "" {
			return peer.Label() + " cannot use its certificate files"
		}
		if state := peer.GetState(); hasPassed(state.GetCertificateExpiresSeconds()) || hasPassed(state.GetCaExpiresSeconds()) {
			return "a certificate or a CA of " + peer.Label() + " has expired"
		}
	}
	return ""
}

// RollingRestart says whether all members may restart, one after the other.
type RollingRestart struct {
	Obstacle   string // why they may not
	interrupts bool   // the cluster needs each of its voters even when all are healthy
}

// PlanRollingRestart judges a rolling restart that begins now.
func PlanRollingRestart(view *coordv1.ObserveMembersResponse, now time.Time) RollingRestart {
	plan := RollingRestart{Obstacle: WhyNotChange(view), interrupts: len(view.Voters()) == view.Quorum()}
	whyNot := WhyNotRestart
	if plan.interrupts { // waiting would not make it cheaper
		whyNot = whyNoReturn
	}
	for _, m := range view.GetMembers() {
		if plan.Obstacle == "" {
			plan.Obstacle = whyNot(view, m, now)
		}
	}
	return plan
}

// Advise returns a sentence that asks for the restart, with its cost, or what to do instead. Neither the sentence nor the result
// ends with a period.
func (r RollingRestart) Advise(sentence string) string {
	switch {
	case r.Obstacle != "":
		return "A rolling restart is not safe now, because " + r.Obstacle + ". Mend that first, and then check again"
	case r.interrupts:
		return sentence + ". The cluster does not serve while a voter restarts"
	}
	return sentence
}
