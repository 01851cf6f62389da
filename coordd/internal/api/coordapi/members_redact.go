package coordapi

import (
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/autopilot"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordv1"
)

// redact returns what a user may see of the members. The leader's plan tells who holds a reboot slot, so that part is
// only for users who may read all slots. The names of other users are only for administrators.
// view is shared, and stays as it is.
func (s *service) redact(view *coordv1.ObserveMembersResponse, id auth.Identity, users *auth.Table) *coordv1.ObserveMembersResponse {
	if users.CheckAdmin(id) != nil && len(statesWithUsers(view)) > 0 {
		view = proto.CloneOf(view)
		for _, state := range statesWithUsers(view) {
			state.OldCertificateUsers = nil
		}
	}
	if users.Permit(id, authpb.READ, []byte(s.RebootSlots.Keys), []byte(s.RebootSlots.KeysEnd)) == nil {
		return view
	}
	view = proto.CloneOf(view)
	for _, m := range view.GetMembers() {
		if plan := m.GetState().GetPlan(); plan != nil {
			hideReboots(plan)
		}
	}
	return view
}

// statesWithUsers returns the reports in a view that name users.
func statesWithUsers(view *coordv1.ObserveMembersResponse) (states []*coordv1.SecretState) {
	add := func(state *coordv1.SecretState) {
		if len(state.GetOldCertificateUsers()) > 0 {
			states = append(states, state)
		}
	}
	for _, o := range view.GetObservers() {
		add(o.GetSecret())
	}
	for _, m := range view.GetMembers() {
		add(m.GetState().GetSecret())
		for _, o := range m.GetState().GetObservers() {
			add(o.GetSecret())
		}
	}
	return states
}

func hideReboots(plan *coordv1.VoterPlan) {
	plan.UnknownSlots = nil
	for _, m := range plan.GetMembers() {
		m.Rebooting = false
	}
	if strings.HasPrefix(plan.GetReason(), autopilot.WhyTransfer) {
		plan.Step, plan.Reason = "", "the leader changes"
	}
}
