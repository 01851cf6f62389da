// Package quorum keeps reboots and restarts from taking the quorum of the store away.
package quorum

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/human"
)

// DefaultTimeout leaves [Guard.Check] time for an election and for members that do not answer.
const DefaultTimeout = 6 * statusTimeout

// Guard protects the quorum from one action: the reboot of a machine, or the restart of one of its units.
type Guard struct {
	Store    *clientv3.Client // nil: there is none
	Prefix   string           // of the slots; "": there are no claims
	Machine  slots.Request    // ID, Group, Hostname and BootID
	Setting  string           // machine.store_member; "": auto
	Unit     string           // "": the whole machine goes down
	Stops    string           // --member: the member that the restart of Unit stops, auto or none; "": find out
	IsRemote bool             // Machine is another one than this, so only its claims count
	Strict   bool             // also refuse with one or two voters
	Timeout  time.Duration    // of Check; 0: DefaultTimeout

	fake *system // of tests
}

// Member returns the value for [slots.Request.Member]: a voter that the action may stop, or "". It writes nothing.
func (g *Guard) Member(ctx context.Context) (string, error) {
	if g.isExempt() {
		return "", nil
	}
	e := g.effect(ctx)
	if e == beside {
		return "", nil
	}
	p, err := g.locate(ctx, e)
	if err != nil || e == mayStop && !p.roster.canSpare(len(p.voters)) {
		return "", err
	}
	return p.Member, nil
}

// Check returns why the action must wait, or nil. No answer is a reason too.
//
// Call it before the slot is taken, and again just before the action. With the slot it asks for more: see [observer.prove].
func (g *Guard) Check(ctx context.Context) (reasons reason.List) {
	const maxDetail = 500 // bytes
	timeout := cmp.Or(g.Timeout, DefaultTimeout)
	ctx, cancel := human.WithTimeout(ctx, timeout)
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

func (g *Guard) setting() string { return cmp.Or(g.Stops, g.Setting, config.MemberAuto) }
func (g *Guard) isExempt() bool  { return g.Store == nil || g.setting() == config.MemberNone }
func (g *Guard) system() *system { return cmp.Or(g.fake, thisSystem()) }

func (g *Guard) effect(ctx context.Context) effect {
	if g.Unit == "" || g.Stops != "" {
		return stops
	}
	return g.system().effectOf(ctx, g.Unit)
}

// check is Check with the time that each member has to answer.
func (g *Guard) check(ctx context.Context, timeout time.Duration) ([]string, error) {
	if g.isExempt() {
		return nil, nil
	}
	e := g.effect(ctx)
	p, err := g.locate(ctx, e)
	if err != nil {
		return nil, err
	}
	isVoterHere := func(c slots.MemberClaim) bool { return c.IsOf(&g.Machine) && !c.IsLearner }
	if e == stops && p.roster.IsOfProxy() && slices.ContainsFunc(p.roster.claims(), isVoterHere) {
		return []string{ErrMembersHidden.Error()}, nil
	}
	if g.IsRemote && len(p.voters) == 0 {
		return nil, nil
	}

	members := observer{store: g.Store, probeKey: g.Prefix + "/slots/probe", timeout: timeout}
	var why []string
	switch {
	case len(p.voters) == 0:
		why, err = members.checkUnclaimed(ctx, p)
	case e == stops:
		return g.checkVoters(ctx, members, p, e)
	case !p.roster.canSpare(len(p.voters)): // every unit would wait for ever
	case e == mayStop:
		why, err = g.checkVoters(ctx, members, p, e)
	default:
		why, err = members.checkVisibly(ctx, observation{listed: p.roster.listed, local: p.voters})
	}
	if why == nil || g.Unit == "" {
		return why, err
	}
	if g.system().isStopped(ctx, g.Unit) { // its restart stops nothing, and may bring a dead member back
		return nil, nil
	}
	return append(why, "if the store does not need "+g.Unit+", restart it with --member none"), nil
}

// checkVoters decides on an action that takes voters down.
func (g *Guard) checkVoters(ctx context.Context, members observer, p *Placement, e effect) ([]string, error) {
	hasSlot, leaving, err := g.readSlots(ctx, p)
	if err != nil {
		return nil, err
	}
	o, err := members.observe(ctx, observation{listed: p.roster.listed, local: p.voters, leaving: leaving})
	if err == nil && hasSlot && o.whyNotStop() == nil {
		o, err = members.prove(ctx, o, e == stops)
	}
	if err != nil {
		return nil, err
	}
	why := o.whyNotStop()
	switch {
	case why == nil && !slices.Equal(votersOf(o.listed), votersOf(p.roster.listed)): // a new one may run here
		return []string{"the voters of the store have just changed"}, nil
	case why != nil && o.losesData() != nil:
		return o.losesData(), nil
	case g.Strict && g.Unit == "":
		return quorumReasons(o), nil
	case why == nil || p.roster.canSpare(1):
		return why, nil
	case g.Strict:
		return append(why, "to restart it anyway, set blockers.quorum to false"), nil
	}
	// One or two voters lose their quorum whenever one stops. Waiting does not help, unless coordd is about to replace a voter.
	plan, err := coordv1.NewVotersClient(g.Store.ActiveConnection()).Plan(ctx, &coordv1.PlanRequest{})
	if err != nil && grpcstatus.Code(err) != codes.Unimplemented {
		return nil, fmt.Errorf("ask the store for its voters: %w", err)
	}
	if plan.GetAtRisk() == "" {
		return nil, nil
	}
	return why, nil
}

// readSlots returns whether the action has its slot, and the voters that other slots may take down at any moment, each with
// the reason. Slots that the grant will wait for are left to the grant.
func (g *Guard) readSlots(ctx context.Context, p *Placement) (hasSlot bool, leaving map[uint64]string, err error) {
	if p.roster.fleet == nil {
		return false, nil, nil
	}
	holders, err := p.roster.fleet.MemberHolders(ctx)
	if err != nil {
		return false, nil, err
	}
	self := g.Machine.Identity()
	self.Group = "" // a restart has its slot in another group
	isHere := func(h slots.Record) bool {
		return h.Identity().Is(self)
	}
	own := slices.IndexFunc(holders, isHere)
	hasSlot, leaving = own >= 0, map[uint64]string{}
	for _, h := range holders {
		if !hasSlot && (g.Unit == "" || !h.IsFailedRestart()) {
			continue
		}
		if hasSlot && h.YieldsTo(&holders[own], time.Now()) {
			continue
		}
		for _, m := range p.roster.Members {
			isClaimed := slices.ContainsFunc(m.Claims, func(c slots.MemberClaim) bool { return c.IsOf(&h.Request) })
			if m.Name == h.Member || isClaimed && !isHere(h) {
				leaving[m.listed.ID] = h.Name() + " holds a slot; " + h.HowToRelease()
			}
		}
	}
	return hasSlot, leaving, nil
}

// checkUnclaimed decides for a machine that is not known to run a voter. Addresses do not tell a member behind NAT from an
// external one. So unless claims are required, it waits only while the loss of an unclaimed voter would end the quorum.
func (s observer) checkUnclaimed(ctx context.Context, p *Placement) ([]string, error) {
	switch {
	case len(p.Unclaimed) == 0:
		return nil, nil
	case p.roster.Required:
		return []string{p.Warning()}, nil
	case !p.roster.canSpare(1):
		return nil, nil
	}
	o := observation{listed: p.roster.listed}
	for _, m := range p.roster.Members {
		if m.isUnclaimed() {
			o.maybeLocal = append(o.maybeLocal, m.listed.ID)
		}
	}
	why, err := s.checkVisibly(ctx, o)
	if why == nil {
		return nil, err
	}
	return append([]string{p.Warning()}, why...), nil
}

// checkVisibly objects only if this machine can see the voters. The store has just answered, so a majority is alive. If fewer
// answer here, or if they share a URL, a firewall or a load balancer hides them, and the wait would never end.
func (s observer) checkVisibly(ctx context.Context, o observation) ([]string, error) {
	if shareURLs(o.listed) {
		return nil, nil
	}
	o, err := s.observe(ctx, o)
	if err != nil {
		return nil, err
	}
	voters := len(o.voters())
	if silent := slices.DeleteFunc(o.voters(), (*coordv1.MemberView).GetAnswered); voters-len(silent) <= voters/2 {
		return nil, nil
	}
	return o.whyNotStop(), nil
}

// shareURLs reports whether two members advertise the same client URLs.
func shareURLs(all []*pb.Member) bool {
	for i, m := range all {
		isSame := func(other *pb.Member) bool { return slices.Equal(other.ClientURLs, m.ClientURLs) }
		if len(m.ClientURLs) > 0 && slices.ContainsFunc(all[:i], isSame) {
			return true
		}
	}
	return false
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
