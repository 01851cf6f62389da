package main

import (
	"bytes"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordv1"
)

func newMemberKeepCommand(s *session) *cobra.Command {
	var voters uint32
	var wait time.Duration
	var pause, resume bool
	change := &coordv1.KeepRequest{}
	cmd := &cobra.Command{
		Use:   "keep",
		Short: "Set how many members vote, and let the cluster replace lost ones",
		Long: `Set how many members vote, and let the cluster replace lost ones. Without flags, show the setting.

If a voter is silent for longer than --wait, a machine that was started with --join gets its vote. A machine that holds a
reboot slot keeps its vote. 'coordctl member plan' shows the next step.`,
		Example: `  coordctl member keep --voters 3 --wait 30m
  coordctl member keep --pause
  coordctl member keep --bar n4      # take a machine out of service: another one gets its vote first
  coordctl member keep --allow n4`,
		RunE: printing(s, func(cmd *cobra.Command, args []string) error {
			if pause && resume {
				return badArguments("--pause excludes --resume")
			}
			return noArguments(cmd, args)
		}, func(r request) (policyResult, error) {
			client := coordv1.NewVotersClient(r.ActiveConnection())
			changed := r.cmd.Flags().Changed
			if changed("voters") {
				change.Voters = &voters
			}
			if changed("wait") {
				change.WaitSeconds = new(uint32(wait / time.Second))
			}
			if pause || resume {
				change.Paused = &pause
			}
			if proto.Equal(change, &coordv1.KeepRequest{}) {
				now, err := client.Plan(r.ctx, &coordv1.PlanRequest{})
				return policyResult{now.GetPolicy()}, onlyCoordd(err)
			}
			now, err := client.Keep(r.ctx, change)
			return policyResult{now.GetPolicy()}, onlyCoordd(err)
		}),
	}
	f := cmd.Flags()
	f.Uint32Var(&voters, "voters", 0, "number of voters: 1, 3, 5 or 7")
	f.DurationVar(&wait, "wait", 0, "how long a voter may be silent until another machine gets its vote (default 30m at first)")
	f.BoolVar(&pause, "pause", false, "change no members until --resume")
	f.BoolVar(&resume, "resume", false, "change members again")
	f.StringSliceVar(&change.Bar, "bar", nil, "names of machines that must not vote")
	f.StringSliceVar(&change.Allow, "allow", nil, "names of machines that may vote again, after --bar or 'member remove'")
	return cmd
}

// onlyCoordd explains the error of a server that does not know the request.
func onlyCoordd(err error) error {
	if status.Code(err) == codes.Unimplemented {
		return &advisedError{fmt.Errorf("this server cannot keep a number of voters"), "only coordd can; upgrade the members if they run an earlier release of it"}
	}
	return err
}

type policyResult struct{ *coordv1.VoterPolicy }

func (r policyResult) simple(t *text) {
	if r.GetVoters() == 0 {
		t.line("Members change only on request. To let the cluster replace lost voters: coordctl member keep --voters 3")
		return
	}
	t.linef("Voters: %d", r.GetVoters())
	t.linef("Replaced after: %v of silence", time.Duration(r.GetWaitSeconds())*time.Second)
	if r.GetPaused() {
		t.line("Paused: members do not change until 'coordctl member keep --resume'")
	}
	if len(r.GetBarred()) > 0 {
		t.linef("Must not vote: %s", strings.Join(r.GetBarred(), ", "))
	}
}

func (r policyResult) fields(t *text) {
	t.field("Voters", r.GetVoters())
	t.field("WaitSeconds", r.GetWaitSeconds())
	t.field("Paused", r.GetPaused())
	t.names("Barred", r.GetBarred())
}

func (r policyResult) value(bool) any {
	if r.VoterPolicy == nil {
		return &coordv1.VoterPolicy{}
	}
	return r.VoterPolicy
}

func newMemberPlanCommand(s *session) *cobra.Command {
	return &cobra.Command{
		Use:   "plan",
		Short: "Show what the cluster does next to keep its voters, and why",
		Long: `Show what the cluster does next to keep its voters, and why; then all members, and the observers that may become members.
'coordctl member keep' sets how many voters there are.`,
		Example: `  coordctl member plan`,
		RunE: printing(s, noArguments, func(r request) (planResult, error) {
			plan, err := coordv1.NewVotersClient(r.ActiveConnection()).Plan(r.ctx, &coordv1.PlanRequest{})
			return planResult{plan}, onlyCoordd(err)
		}),
	}
}

type planResult struct{ *coordv1.PlanResponse }

func (r planResult) next() (step, reason string) {
	switch {
	case r.GetPolicy() == nil:
		return "none", "members change only on request; to let the cluster replace lost voters: coordctl member keep --voters 3"
	case r.GetPlan() == nil:
		return "none", "no leader has looked at the voters yet; try again in a few seconds"
	case r.GetPlan().GetStep() == "":
		return "none", r.GetPlan().GetReason()
	}
	return r.GetPlan().GetStep(), r.GetPlan().GetReason()
}

func (r planResult) simple(t *text) {
	step, reason := r.next()
	t.linef("Next step: %s", step)
	t.linef("Reason: %s", reason)
	if unknown := r.GetPlan().GetUnknownSlots(); len(unknown) > 0 {
		t.linef("Reboot slots of unknown machines: %s. If one of them votes, run 'coordctl member keep --pause' while it reboots.", strings.Join(unknown, ", "))
	}
	var aligned bytes.Buffer
	columns := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
	_, rows := r.table(t)
	for _, row := range rows {
		fmt.Fprintf(columns, "  %s\t%s\t%s\t%s\n", row...)
	}
	columns.Flush()
	for line := range strings.Lines(aligned.String()) {
		t.line(strings.TrimRight(line, " \n"))
	}
}

func (r planResult) table(*text) (header []string, rows [][]any) {
	for _, m := range r.GetPlan().GetMembers() {
		name := m.GetName()
		if name == "" {
			name = hexID(m.GetId())
		}
		rows = append(rows, []any{name, voterRole(m), voterState(m), m.GetZone()})
	}
	for _, o := range r.GetCandidates() {
		rows = append(rows, []any{o.GetName(), "observer", "can get a vote", o.GetZone()})
	}
	return []string{"Name", "Role", "State", "Zone"}, rows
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
		state = "silent for " + ageText(time.Duration(m.GetSilentSeconds())*time.Second)
	}
	if m.GetRebooting() {
		state += ", has a reboot slot"
	}
	if m.GetErased() {
		state += ", its machine has lost its data"
	}
	return state
}

func (r planResult) fields(t *text) {
	step, reason := r.next()
	t.quoted("Step", step)
	t.quoted("Reason", reason)
	_, rows := r.table(t)
	for _, row := range rows {
		for i, name := range []string{"Name", "Role", "State", "Zone"} {
			t.quoted(name, fmt.Sprint(row[i]))
		}
	}
}

func (r planResult) value(hexIDs bool) any {
	if hexIDs {
		return withHexIDs{r.PlanResponse}
	}
	return r.PlanResponse
}
