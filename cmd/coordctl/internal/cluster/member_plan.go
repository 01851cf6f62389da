package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/coordctl/internal/freshness"
	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/human"
)

var memberPlanCommand = cli.Command{
	Use:   "plan",
	Short: "Show what the cluster does next to keep its voters, and why",
	Long: `Show what the cluster does next to keep its voters, and why; then all members, and the observers with --join.
The leader plans every two seconds. 'coordctl member keep' sets how many voters there are.
Only users who may read all reboot slots see who holds one.

Without a majority, it shows who is missing, who has the newest data, whether the backup is newer, and what to do.`,
	Example: `  coordctl member plan`,
	Formats: output.AllFormats,
	Run: func(r cli.Request) error {
		err := r.Call(showPlanAndDisks)
		if _, atLogin := errors.AsType[cli.LoginError](err); atLogin && cli.IsUnreachable(err) {
			if plan, failed := askPlanWithoutLogin(r); failed == nil {
				return showPlan(r, plan, nil)
			}
		}
		if err = r.Explain(err); err != nil && cli.Advise(err) == cli.NoLeaderAdvice { // status would send the user back here
			return exit.WithAdvice(err, "the member has no leader, and needs a few seconds to look for the others; allow more time with --command-timeout")
		}
		return err
	},
}

func showPlanAndDisks(r cli.Request) error {
	plan, err := askLocalPlan(r, &coordv1.PlanRequest{})
	if err := showPlan(r, plan, err); err != nil {
		return err
	}
	if r.IsForPeople() && len(plan.GetRecovery()) == 0 {
		warnOfDisks(r, ViewOf(r))
	}
	return nil
}

// AskPlan returns what the cluster does next to keep its voters.
func AskPlan(r cli.Request) (*coordv1.PlanResponse, error) {
	plan, err := coordv1.NewVotersClient(r.ActiveConnection()).Plan(r.Ctx, &coordv1.PlanRequest{})
	return plan, cli.IfUnimplemented(err, errNoVoters)
}

// askLocalPlan is AskPlan for a plan that is shown. It warns as freshness.ReadLocal does.
func askLocalPlan(r cli.Request, question *coordv1.PlanRequest) (plan *coordv1.PlanResponse, err error) {
	_, err = freshness.ReadLocal(r, func() (_ uint64, err error) {
		plan, err = coordv1.NewVotersClient(r.ActiveConnection()).Plan(r.Ctx, question)
		return plan.GetMemberId(), err
	})
	return plan, cli.IfUnimplemented(err, errNoVoters)
}

// askPlanWithoutLogin sends the password with the request: a login needs a majority.
func askPlanWithoutLogin(r cli.Request) (*coordv1.PlanResponse, error) {
	cfg, err := r.Config()
	if err != nil {
		return nil, err
	}
	if r.Client, err = r.NewClientWithoutLogin(cfg); err != nil {
		return nil, err
	}
	defer r.Close()
	defer r.Within(r.CommandTimeout)()
	return askLocalPlan(r, &coordv1.PlanRequest{User: cfg.Username, Password: cfg.Password})
}

func showPlan(r cli.Request, plan *coordv1.PlanResponse, err error) error {
	return r.PrintUnless(output.Result{JSON: withIDs(r, plan), Message: plan, Text: func(t *output.Text) { writePlan(t, plan) }}, err)
}

func writePlan(t *output.Text, r *coordv1.PlanResponse) {
	step, reason := cmp.Or(r.GetPlan().GetStep(), "none"), r.GetPlan().GetReason()
	if r.GetPolicy() == nil {
		step, reason = "none", "members change only on request; to let the cluster replace lost voters: coordctl member keep --voters 3"
	} else if r.GetPlan() == nil {
		reason = "no leader has looked at the voters yet; try again in a few seconds"
	}
	t.Linef("Next step: %s\nReason: %s", step, reason)
	t.Quoted("Step", step)
	t.Quoted("Reason", reason)
	for _, why := range r.GetOtherClusters() {
		t.Linef("Warning: %s", why)
		t.Quoted("OtherCluster", why)
	}
	if len(r.GetOtherClusters()) > 0 && len(r.GetRecovery()) == 0 {
		t.Line("What to do: choose the cluster to keep. Stop the machines of the other one, move their data away, and start them again. " +
			"If the clusters are unrelated, correct --join.")
	}
	for _, line := range r.GetRecovery() {
		t.Line(line)
		t.Quoted("Recovery", line)
	}
	if why := r.GetAtRisk(); why != "" && len(r.GetRecovery()) == 0 {
		t.Linef("At risk: %s", why)
		t.Quoted("AtRisk", why)
	}
	if barred := r.GetPolicy().GetBarred(); len(barred) > 0 {
		t.Linef("Barred from voting, until 'coordctl member keep --allow': %s", strings.Join(barred, ", "))
	}
	if unknown := r.GetPlan().GetUnknownSlots(); len(unknown) > 0 {
		t.Linef("Reboot slots of unknown machines: %s. If one of them votes, run 'coordctl member keep --pause' while it reboots.", strings.Join(unknown, ", "))
	}
	t.Table("Name", "Role", "State", "Zone")
	for _, m := range r.GetPlan().GetMembers() {
		t.Row(label(r, m.GetId(), m.GetName()), voterRole(m), voterState(m), m.GetZone())
	}
	for _, o := range r.GetCandidates() {
		state := "can get a vote"
		// The quota comes first: the voters do not call such an observer, so "unreachable" may be out of date.
		if slices.Contains(r.GetPlan().GetQuotaTooSmall(), o.GetId()) {
			state = "gets no vote: the store needs a larger --quota-backend-bytes"
		} else if o.GetDisk().GetFull() {
			state = "gets no vote while the voters have room: its disk is full"
		} else if slices.Contains(r.GetPlan().GetUnreachable(), o.GetId()) {
			state = "the voters do not reach " + strings.Join(o.GetPeerUrls(), ",")
		}
		t.Row(label(r, o.GetId(), o.GetName()), "observer", state, o.GetZone())
	}
	for _, o := range r.GetBarredObservers() {
		t.Row(label(r, o.GetId(), o.GetName()), "observer", "barred from voting", o.GetZone())
	}
	t.RepeatRows("  %s\t%s\t%s\t%s")
	t.Align(0)
}

// label returns the name of a machine in a plan, with its ID if the name does not tell.
func label(r *coordv1.PlanResponse, id uint64, name string) string {
	isMember := func(m *coordv1.PlannedMember) bool { return m.GetName() == name && m.GetId() != id }
	isObserver := func(o *coordv1.Observer) bool { return o.GetName() == name && o.GetId() != id }
	switch {
	case name == "":
		return output.HexID(id)
	case slices.ContainsFunc(r.GetPlan().GetMembers(), isMember), slices.ContainsFunc(slices.Concat(r.GetCandidates(), r.GetBarredObservers()), isObserver):
		return fmt.Sprintf("%s (%x)", name, id)
	}
	return name
}

func voterRole(m *coordv1.PlannedMember) string {
	switch {
	case m.GetLeads():
		return "leader"
	case m.GetIsLearner():
		return "learner"
	}
	return "voter"
}

func voterState(m *coordv1.PlannedMember) string {
	state := "answers"
	if !m.GetAnswers() {
		state = "silent"
	}
	if !m.GetAnswers() && m.GetSilentSeconds() > 0 { // only a leader counts
		state += " for " + human.Age(time.Duration(m.GetSilentSeconds())*time.Second)
	}
	if m.GetRebooting() {
		state += ", has a reboot slot"
	}
	if m.GetErased() {
		state += ", its machine has lost its data"
	}
	return state
}
