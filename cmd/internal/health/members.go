package health

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/cmd/internal/safety"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/input"
)

// noView is the summary of an area that needs the state of the members.
const noView = "the state of the members is unknown"

func judgeMembers(f *facts, found *findings) (State, string) {
	view := f.members.value
	if split, ok := errors.AsType[*splitError](f.members.err); ok {
		found.add(split.problem())
		return Critical, split.Error()
	}
	switch err := f.members.err; {
	case storeerr.IsAccess(err):
		return Unknown, "etcd tells the status of its members only to the role root"
	case err != nil:
		found.add(view.unreachable(err))
		return Critical, "no endpoint serves"
	case view.isEtcd && !view.hasMajority() && f.readErr == nil:
		return Unknown, "a majority works, but most members do not answer at their client URLs from here"
	}
	working := 0
	for _, m := range sortedMembers(view) {
		fault := view.addFault(found, m, f.now)
		if !m.GetIsLearner() && fault != coordv1.FaultSilent && fault != coordv1.FaultStuck {
			working++
		}
	}
	summary := fmt.Sprintf("%d of %s answering", view.answeringVoters(), count(len(view.Voters()), "voter"))
	switch leader := view.Leader(); {
	case working < view.Quorum():
		found.add(view.noQuorum(working))
		summary += ", no quorum"
	case leader == nil:
		found.add(view.noLeader(summary))
		summary += ", no leader"
	default:
		summary += fmt.Sprintf(", %s leads, tolerates %s", leader.Label(), failures(view.mayFail()))
	}
	addClosedPorts(f, found)
	view.addVoterCount(found)
	view.addBrokenLinks(found)
	view.addSecondClusters(found)
	view.addMissingFiles(found)
	view.addCorruption(found, f.now)
	silentEndpoints := addFailedEndpoints(f, found)
	return OK, summary + view.others() + silentEndpoints
}

func (v memberView) unreachable(err error) Problem {
	if endpoints, ok := errors.AsType[*unreachableError](err); ok && endpoints.waits != "" {
		return Problem{
			Code: WaitsForCluster, Summary: "The cluster does not serve yet.", Cause: endpoints.waits,
			Commands: []string{v.showState("on each machine: says what it waits for")},
		}
	}
	return Problem{
		Code: Unreachable, Summary: "No endpoint answers.", Cause: err.Error(),
		Commands: []string{v.showState("on each member")},
	}
}

func failures(n int) string {
	if n <= 0 {
		return "no failure"
	}
	return count(n, "failure")
}

func sortedMembers(view memberView) []*coordv1.MemberView {
	return slices.SortedFunc(slices.Values(view.GetMembers()), func(a, b *coordv1.MemberView) int { return strings.Compare(a.Label(), b.Label()) })
}

// start returns the command that starts members, if that cannot make a second cluster serve. A silent member may have lost its
// data, and only --join or the secret show that it would then refuse to serve alone. A member is ready only with a quorum, so the
// command does not wait for that.
func (v memberView) start(machines string) []string {
	if v.inPod { // Kubernetes starts them itself
		return []string{v.showState("")}
	}
	asked := v.member(v.GetAskedId()).GetState()
	isGuarded := asked.GetJoins() || (asked.GetSecret() != nil && !asked.GetSecret().GetAllowPlain())
	if !isGuarded || len(safety.SecondClusters(v.ObserveMembersResponse)) > 0 {
		return nil
	}
	return []string{commented("systemctl start --no-block "+v.unit(), "on "+machines+"; leaves a running member alone")}
}

// endpointsFlag returns the flag with which coordctl calls only these members.
func endpointsFlag(members ...*coordv1.MemberView) string {
	var urls []string
	for _, m := range members {
		if all := m.GetClientUrls(); len(all) > 0 {
			urls = append(urls, all[0])
		}
	}
	return "--endpoints " + input.ShellWord(strings.Join(urls, ","))
}

func labels(members []*coordv1.MemberView) (names []string) {
	for _, m := range members {
		names = append(names, m.Label())
	}
	return names
}

// others continues the summary with the machines that do not vote.
func (v memberView) others() (text string) {
	if learners := len(v.GetMembers()) - len(v.Voters()); learners > 0 {
		text += "; " + count(learners, "learner")
	}
	if observers := len(v.GetObservers()); observers > 0 {
		text += "; " + count(observers, "observer")
	}
	if v.GetPolicy().GetPaused() {
		text += "; the autopilot is paused"
	}
	return text
}

// addFault adds the problem of one member, and returns its fault. A lack of room and damaged data have problems of their own.
func (v memberView) addFault(found *findings, m *coordv1.MemberView, now time.Time) coordv1.Fault {
	name := m.Label()
	fault, text := v.FaultOf(m)
	p := Problem{Subject: name, Cause: "it " + text, Commands: []string{v.readLog(name)}}
	switch {
	case m.GetSecondCluster(): // the other cluster names it
		return fault
	case fault == coordv1.FaultSilent && m.GetName() == "":
		p = v.notStarted(m)
	case fault == coordv1.FaultSilent && !v.hasMajority(): // the lost quorum names it
		return fault
	case fault == coordv1.FaultSilent:
		p = v.down(m, whyNoAnswer(text), now)
	case fault == coordv1.FaultStuck:
		p.Code, p.Summary, p.Cause = MemberStuck, "Member "+name+" applies no writes.", "its disk hangs, or applying a write takes very long"
		p.Remedy = "Check its disk. " + v.adviseRestart(m, "If the disk works", now)
	case fault == coordv1.FaultNoLeader && v.hasMajority() && v.Leader() != nil:
		p.Code, p.Summary = MemberCutOff, "Member "+name+" does not follow the leader."
	case fault == coordv1.FaultBehind:
		p.Code, p.Summary = MemberBehind, "Member "+name+" is behind."
	default:
		return fault
	}
	found.add(p)
	return fault
}

// adviseRestart returns a sentence on the restart of a member. Only the operator can check the condition under which it helps.
func (v memberView) adviseRestart(m *coordv1.MemberView, condition string, now time.Time) string {
	if why := safety.WhyNotRestart(v.ObserveMembersResponse, m, now); why != "" {
		return condition + ", a restart is a risk, because " + why + "."
	}
	return condition + ", restart it: the others keep the quorum."
}

func (v memberView) notStarted(m *coordv1.MemberView) Problem {
	p := Problem{
		Code:     MemberNotStarted,
		Subject:  m.Label(),
		Summary:  "Member " + m.Label() + " has never started.",
		Cause:    "it was added, and has not joined",
		Remedy:   "Start it with the flags that 'coordctl member add' has printed.",
		Commands: []string{commented("coordctl member list", "shows its peer URL")},
	}
	if safety.WhyNotChange(v.ObserveMembersResponse) == "" {
		p.Remedy += fmt.Sprintf(" If you do not want it, run 'coordctl member remove %x'.", m.GetId())
	}
	return p
}

// down returns the problem of a silent member, in a cluster whose majority answers.
func (v memberView) down(m *coordv1.MemberView, cause string, now time.Time) Problem {
	name := m.Label()
	p := Problem{
		Code:     MemberDown,
		Subject:  name,
		Summary:  "Member " + name + " does not answer.",
		Cause:    cause,
		Remedy:   "Start it, or repair the network. " + v.adviseRestart(m, "If it hangs", now),
		Commands: []string{v.readLog(name)},
	}
	isRebooting := func(planned *coordv1.PlannedMember) bool {
		return planned.GetId() == m.GetId() && planned.GetRebooting()
	}
	asked := v.member(v.GetAskedId())
	connected := v.connectedTo(m)
	switch {
	case asked.CannotReach(m) && len(connected) > 0:
		p.Remedy = "It is still connected to " + few(connected) + ". If that lasts, repair the network between it and " + asked.Label() + "."
		return p
	case v.isIsolated(m):
		p.Remedy = v.adviseIsolated(m)
		return p
	case slices.ContainsFunc(v.Leader().GetState().GetPlan().GetMembers(), isRebooting):
		p.Remedy = "Its machine has a reboot slot, so wait until it is back. If the machine runs, start the member."
		return p
	}
	if host, by := v.stranger(); host != "" { // anybody can claim another secret, so no command copies the file
		p.Remedy = "The members have refused " + host + ", which has another secret. If that is this member, and it was not lost, " +
			"copy the secret file of " + by + " to it; it needs no restart. Otherwise start it, or repair the network."
	}
	p.Commands = append(p.Commands, v.start(name)...)
	if v.GetPolicy() == nil {
		p.Remedy += " If it has lost its data or its machine, do not start it empty: see " + rebuildPage + "."
	} else {
		p.Commands = append(p.Commands, commented("coordctl member plan", "if its machine is lost: shows when another gets its vote"))
	}
	return p
}

// stranger returns a host that has lately called with another secret, and the member that has refused it. Both are "" if there is none.
func (v memberView) stranger() (host, refusedBy string) {
	for _, m := range v.GetMembers() {
		if host := m.GetState().GetSecret().GetStranger(); host != "" {
			return host, m.Label()
		}
	}
	return "", ""
}

// noLeader returns the problem of a majority in which no member leads. answering says how many voters answer.
func (v memberView) noLeader(answering string) Problem {
	p := Problem{
		Code:     NoLeader,
		Summary:  "The cluster has no leader, so writes wait.",
		Cause:    answering + ", and none of them leads",
		Commands: []string{v.readLog("each member")},
	}
	for _, m := range sortedMembers(v) {
		if leader := v.member(statusOf(m).GetLeader()); leader != nil && !leader.GetAnswered() {
			p.Summary = v.labelOf(v.GetAskedId()) + " reaches no leader, so writes wait there."
			p.Cause = m.Label() + " still follows " + leader.Label() + ", which does not answer here"
		}
	}
	return p
}

func (v memberView) noQuorum(working int) Problem {
	p := Problem{
		Code:    NoQuorum,
		Summary: fmt.Sprintf("The cluster has no quorum: a write needs %d of %d voters, and has %d.", v.Quorum(), len(v.Voters()), working),
	}
	var causes, silent []string
	for _, m := range sortedMembers(v) {
		switch fault, text := v.FaultOf(m); {
		case m.GetIsLearner():
		case fault == coordv1.FaultSilent && m.GetName() == "":
			causes = append(causes, m.Label()+" has never started")
		case fault == coordv1.FaultSilent:
			causes, silent = append(causes, m.Label()+": "+whyNoAnswer(text)), append(silent, m.Label())
		case fault == coordv1.FaultStuck:
			causes = append(causes, m.Label()+" "+text)
		}
	}
	p.Cause = strings.Join(causes, "; ")
	if len(silent) == 0 {
		p.Remedy = "Mend the problems of these voters. Then nothing is lost. If you cannot, see docs/guides/lost-quorum.md."
		return p
	}
	if at := slices.IndexFunc(v.Voters(), v.isIsolated); at >= 0 {
		p.Remedy = v.adviseIsolated(v.Voters()[at]) + " Start the voters that are down and have their data. Do not force a new cluster."
		p.Commands = []string{v.readLog("each member")}
		return p
	}
	asked := v.labelOf(v.GetAskedId())
	p.Remedy = "This is what " + asked + " sees. If the others have a leader, repair the network of " + asked + ". Otherwise start those that have their data. Then nothing is lost."
	p.Commands = []string{
		commented("coordctl status members", "on "+few(silent)+": do they run, and have a leader?"),
	}
	p.Commands = append(p.Commands, v.start(few(silent))...)
	if host, _ := v.stranger(); host != "" {
		p.Remedy = "This is what " + asked + " sees. It has refused " + host + ", which has another secret. If the others have a leader, " +
			"copy their secret file to " + asked + ". Otherwise start those that have their data. Then nothing is lost."
	}
	if !v.isEtcd {
		p.Commands = append(p.Commands, commented("coordctl member plan", "if they are lost: shows how to recover"))
	}
	return p
}

// addVoterCount finds a cluster that lacks voters, whether or not they answer.
func (v memberView) addVoterCount(found *findings) {
	has, wants := len(v.Voters()), int(v.GetPolicy().GetVoters())
	p := Problem{Code: TooFewVoters, Summary: "The cluster has only " + count(has, "voter") + "."}
	switch {
	case has < wants:
		why := cmp.Or(v.Leader().GetState().GetPlan().GetReason(), fmt.Sprintf("it wants %d", wants))
		p.Cause, p.Remedy = why, "Start another machine with --join."
		if slices.ContainsFunc(v.GetObservers(), func(o *coordv1.Observer) bool { return o.GetMayVote() && !o.GetBarred() }) || len(v.GetMembers()) > has {
			p.Remedy = "Another machine runs already, and usually gets its vote within a minute. If this lasts, the plan says why."
		}
		p.Commands = []string{"coordctl member plan"}
	case has == 2:
		p.Cause, p.Remedy = "a write needs both, so neither may fail", "Add a third voter."
		p.Commands = []string{"coordctl member add --help"}
		for _, m := range v.GetMembers() {
			if v.mayPromote(m) {
				promote := fmt.Sprintf("coordctl member promote %x", m.GetId())
				p.Commands = []string{commented(promote, "the learner "+m.Label()+" then counts for the quorum")}
			}
		}
	default:
		return
	}
	if why := safety.WhyNotChange(v.ObserveMembersResponse); why != "" {
		p.Remedy = notYet(why)
		p.Commands = nil
	}
	found.add(p)
}

// mayPromote reports whether a member is a learner that would be of use as a voter, and that the autopilot does not manage.
func (v memberView) mayPromote(m *coordv1.MemberView) bool {
	return m.GetIsLearner() && v.isHealthy(m) && len(v.brokenLinks()) == 0 && v.GetPolicy() == nil
}

// alarmed returns the IDs for which an alarm is active. A member that is behind may know alarms that have ended, so the
// leader's list counts if there is one.
func (v memberView) alarmed(kind pb.AlarmType) (ids []uint64) {
	members := v.GetMembers()
	if leader := v.Leader(); leader != nil {
		members = []*coordv1.MemberView{leader}
	}
	for _, m := range members {
		for _, a := range m.GetState().GetAlarms() {
			if a.GetAlarm() == kind {
				ids = append(ids, a.GetMemberID())
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(ids)))
}

func (v memberView) labelOf(id uint64) string {
	for _, o := range v.GetObservers() {
		if o.GetId() == id {
			return o.GetName()
		}
	}
	if m := v.member(id); m != nil {
		return m.Label()
	}
	return fmt.Sprintf("%x", id)
}
