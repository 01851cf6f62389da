package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/coordv1"
)

func secretStatusCommand(f *pflag.FlagSet) command {
	lost := f.StringSlice("lost", nil, "names of observers that are lost or stolen: they get no new secret, so do not wait for them")
	return command{
		use:   "status",
		short: "Show which secrets the machines use, and the next step",
		long: `Show the fingerprints of the secrets that each member and observer uses, and the next step of a change of the secret
or of the move of an open cluster. It also names members whose --client-names differ, and users with a certificate of an
old secret.

It exits with 1 while the next step is not safe: if the machines differ, a member does not answer, a file cannot be used,
or an observer of --lost can get a vote.
Observers that are off or cut off are not listed: check that none is missing.

A stolen machine may go on as an observer after 'member remove', until its secret is deleted. Name it with --lost.`,
		example: `  coordctl secret status
  coordctl secret status --lost n4`,
		formats: recordFormats,
		run: func(r request) error {
			return r.connect(r.endpoints, func(r request) error { return showSecrets(r, *lost) })
		},
	}
}

func showSecrets(r request, lost []string) error {
	report, err := r.awaitSecrets(settleTime, lost, (*secretReport).agrees)
	if err != nil {
		return err
	}
	next, unsafe := report.next()
	report.Safe, report.Next = unsafe == nil, next
	if err := r.print(result{json: report, text: report.print}); err != nil {
		return err
	}
	if report.Safe {
		report.warnOfDiscovery(r)
	}
	return unsafe
}

// settleTime is how long the reports of the machines may lag behind their files and restarts.
const settleTime = 3 * time.Second

// secretReport is what the machines say about their secrets.
type secretReport struct {
	Machines     []machineSecrets `json:"machines"`
	Lost         []machineSecrets `json:"lost,omitempty"` // observers of --lost; they do not count
	UsersEnabled bool             `json:"users_enabled"`
	Safe         bool             `json:"safe"`
	Next         string           `json:"next,omitempty"`

	withoutTLS   []plainMember
	halfSwitched bool     // other members have TLS already
	leader       uint64   // 0 if no member leads
	lost         []string // --lost
	mayVote      []string // those of them that can get a vote
	hasClients   bool     // users are off, and there are some besides root
}

// machineSecrets has the fields of coordv1.SecretState.
type machineSecrets struct {
	Name         string   `json:"name"`
	Role         string   `json:"role"`
	Fingerprints []string `json:"fingerprints"`
	Error        string   `json:"error,omitempty"`
	AllowPlain   bool     `json:"allow_plain"`
	Switched     bool     `json:"switched"`
	PlainClients []string `json:"plain_clients,omitempty"`
	Stranger     string   `json:"stranger,omitempty"`

	ClientNames         []string `json:"client_names,omitempty"`
	OldCertificateUsers []string `json:"old_certificate_users,omitempty"`

	isSilent                bool // it has not answered
	acceptsUserCertificates bool
	connectedPlainClients   []string
	certifiedHosts          []string
	clientURLs              []string // that it advertises
}

// differsInTLS reports whether the machine has answered TLS without it, or the reverse. Only Go's texts of these errors arrive here.
func (m machineSecrets) differsInTLS() bool {
	return strings.Contains(m.Error, "does not look like a TLS handshake") || strings.Contains(m.Error, "http2: frame too large")
}

// awaitSecrets returns the first report that is good enough, or after the timeout the last one.
func (r request) awaitSecrets(timeout time.Duration, lost []string, enough func(*secretReport) bool) (*secretReport, error) {
	report := &secretReport{lost: lost}
	ctx, cancel := context.WithCancelCause(r.ctx)
	defer cancel(nil)
	limit := time.AfterFunc(r.commandTimeout, func() { cancel(context.DeadlineExceeded) })
	defer limit.Stop()
	stream, err := coordv1.NewMembersClient(r.ActiveConnection()).Observe(ctx, &coordv1.ObserveMembersRequest{}, grpc.WaitForReady(true))
	if err != nil {
		return nil, noView(ctx, err)
	}
	for first := true; first || !enough(report); first = false {
		view, err := stream.Recv()
		if err != nil && !first && ctx.Err() != nil {
			break
		}
		if err != nil {
			return nil, noView(ctx, err)
		}
		for _, m := range view.GetMembers() {
			if m.GetState().GetStatus().GetLeader() == m.GetId() {
				report.leader = m.GetId()
			}
		}
		if report.setMachines(secretsOf(view)); first {
			limit.Reset(timeout)
		}
	}
	if !report.agrees() { // then there may be no leader to ask
		return report, nil
	}
	return report, r.timed(report.askCluster)
}

// noView returns the error of a call for the first report.
func noView(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return ifUnimplemented(rpctypes.Error(err), errors.New("only coordd can use a secret"))
}

// askCluster fills in what is the same on all machines.
func (s *secretReport) askCluster(r request) error {
	list, err := r.MemberList(r.ctx)
	if err != nil {
		return err
	}
	for _, m := range list.Members {
		var urls []string
		for _, url := range m.GetPeerURLs() {
			urls = append(urls, strings.NewReplacer("http://", "https://", "unix://", "unixs://").Replace(url))
		}
		if !slices.Equal(urls, m.GetPeerURLs()) {
			s.withoutTLS = append(s.withoutTLS, plainMember{m.GetID(), cmp.Or(m.GetName(), hexID(m.GetID())), urls})
		}
	}
	s.halfSwitched = 0 < len(s.withoutTLS) && len(s.withoutTLS) < len(list.Members)
	auth, err := r.AuthStatus(r.ctx)
	if err != nil {
		return err
	}
	if s.UsersEnabled = auth.Enabled; !auth.Enabled {
		users, err := r.UserList(r.ctx)
		if err != nil {
			return err
		}
		s.hasClients = slices.ContainsFunc(users.Users, func(name string) bool { return name != "root" })
	}
	return s.askCandidates(r)
}

func (s *secretReport) askCandidates(r request) error {
	if len(s.Lost) == 0 {
		return nil
	}
	plan, err := askPlan(r)
	for _, o := range plan.GetCandidates() {
		if slices.Contains(s.lost, o.GetName()) {
			s.mayVote = append(s.mayVote, o.GetName())
		}
	}
	return err
}

func secretsOf(view *coordv1.ObserveMembersResponse) (all []machineSecrets) {
	add := func(id uint64, name, role string, urls []string, s *coordv1.SecretState, silence string) {
		all = append(all, machineSecrets{
			Name: cmp.Or(name, hexID(id)), Role: role, Fingerprints: append([]string{}, s.GetFingerprints()...), Error: cmp.Or(silence, s.GetError()),
			AllowPlain: s.GetAllowPlain(), Switched: s.GetSwitched(), PlainClients: s.GetPlainClients(), Stranger: s.GetStranger(),
			ClientNames: s.GetClientNames(), OldCertificateUsers: s.GetOldCertificateUsers(), isSilent: silence != "",
			acceptsUserCertificates: s.GetAcceptsUserCertificates(), certifiedHosts: s.GetCertifiedHosts(), clientURLs: urls,
			connectedPlainClients: s.GetConnectedPlainClients(),
		})
	}
	for _, m := range view.GetMembers() {
		var silence string
		if !m.GetAnswered() {
			silence = "no answer: " + m.GetError()
		}
		add(m.GetId(), m.GetName(), "member", m.GetClientUrls(), m.GetState().GetSecret(), silence)
	}
	slices.SortFunc(all, func(a, b machineSecrets) int { return strings.Compare(a.Name, b.Name) })
	for _, o := range view.GetObservers() {
		add(o.GetId(), o.GetName(), "observer", o.GetClientUrls(), o.GetSecret(), "")
	}
	return all
}

func (s *secretReport) setMachines(all []machineSecrets) {
	s.Machines, s.Lost = nil, nil
	for _, m := range all {
		if m.Role == "observer" && slices.Contains(s.lost, m.Name) {
			s.Lost = append(s.Lost, m)
		} else {
			s.Machines = append(s.Machines, m)
		}
	}
}

// names lists the machines that fulfill a condition.
func (s *secretReport) names(holds func(machineSecrets) bool) string {
	var names []string
	for _, m := range s.Machines {
		if holds(m) {
			names = append(names, m.Name)
		}
	}
	return strings.Join(names, ", ")
}

// hosts lists what any machine has seen.
func (s *secretReport) hosts(seenBy func(machineSecrets) []string) string {
	var all []string
	for _, m := range s.Machines {
		for _, host := range seenBy(m) {
			if ip, err := netip.ParseAddr(host); err != nil || ip.IsLoopback() { // every machine has these
				host += " on " + m.Name
			}
			all = append(all, host)
		}
	}
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(all))), ", ")
}

func (s *secretReport) plainClients() string {
	return s.hosts(func(m machineSecrets) []string { return slices.Concat(m.PlainClients, m.connectedPlainClients) })
}

func (s *secretReport) connectedPlainClients() string {
	return s.hosts(func(m machineSecrets) []string { return m.connectedPlainClients })
}

func (s *secretReport) agrees() bool { return s.disagreement() == nil }

func (s *secretReport) switched() bool {
	return s.agrees() && len(s.withoutTLS) == 0 && s.names(func(m machineSecrets) bool { return !m.Switched }) == ""
}

const (
	restartWithSecret = "Restart each machine with --secret-file and --allow-plain, one after the other"
	ifLost            = "A machine that is lost or stolen must get no new secret: 'coordctl member remove' it, or 'member retire' an observer, and name it in 'secret status --lost'"
)

// disagreement returns nil if all machines answer, and use the same secrets in the same order, or all use none.
func (s *secretReport) disagreement() error {
	if len(s.Machines) == 0 {
		return errors.New("the asked machine knows no members yet")
	}
	if names := s.names(func(m machineSecrets) bool { return slices.Contains(s.lost, m.Name) }); names != "" {
		return fmt.Errorf("--lost names a member: %s. First run 'coordctl member remove'", names)
	}
	if len(s.mayVote) > 0 {
		return fmt.Errorf("a lost observer can still get a vote. First run 'coordctl member retire %s'", s.mayVote[0])
	}
	if names := s.names(machineSecrets.differsInTLS); names != "" {
		return fmt.Errorf("the asked machine and %s do not both use TLS. During a move, --secret-file needs --allow-plain beside it, on every machine", names)
	}
	if names := s.names(func(m machineSecrets) bool { return m.Error != "" }); names != "" {
		return fmt.Errorf("no answer, or no usable secret file, on %s. Mend that first. %s", names, ifLost)
	}
	first := s.Machines[0]
	differ := s.names(func(m machineSecrets) bool { return !slices.Equal(m.Fingerprints, first.Fingerprints) })
	lack := s.names(func(m machineSecrets) bool { return len(m.Fingerprints) == 0 })
	switch {
	case differ == "":
		return nil
	case lack != "":
		return fmt.Errorf("no secret on %s. %s", lack, restartWithSecret)
	}
	return fmt.Errorf("the secret file on %s differs from that on %s. Your machines need the same lines in the same order. %s", differ, first.Name, ifLost)
}

// next returns the next step. It returns an error if the machines disagree.
func (s *secretReport) next() (string, error) {
	if err := s.disagreement(); err != nil {
		return "", fmt.Errorf("the next step is not safe: %w", err)
	}
	plain := s.plainClients()
	strangers := s.hosts(func(m machineSecrets) []string { return strings.Fields(m.Stranger) })
	open, inUse := s.names(func(m machineSecrets) bool { return m.AllowPlain }), s.Machines[0].Fingerprints
	switch {
	case len(inUse) == 0:
		return "The cluster has no secret. To move it to one: " + restartWithSecret + ".", nil
	case s.halfSwitched:
		return "Next: run 'coordctl secret switch'. The switch is half done, so every machine needs the secret already.", nil
	case !s.switched():
		return "Next: run 'coordctl secret switch'.", nil
	case open != "" && plain != "" && s.UsersEnabled:
		return "Next: restart " + open + " without --allow-plain, one after the other. That cuts off the clients that have lately called without TLS: " + plain + ".", nil
	case open != "" && plain != "":
		return "Next: give credentials and https endpoints to the clients that have lately called without TLS: " + plain + ". Restart those that discover members, such as Patroni.", nil
	case open != "" && !s.UsersEnabled:
		return "Next: if all clients have credentials or the secret, run 'coordctl auth enable'. It refuses the others.", nil
	case open != "":
		return "Next: restart " + open + " without --allow-plain, one after the other.", nil
	case len(inUse) > 1:
		return s.nextOfChange(), nil
	case slices.ContainsFunc(s.Lost, func(m machineSecrets) bool { return slices.Contains(m.Fingerprints, inUse[0]) }):
		return "Next: change the secret. A lost machine has it.", nil
	case len(s.Lost) < len(s.lost):
		return fmt.Sprintf("Next: change the secret, unless you have made %s after the loss. Not every machine of --lost is connected, so its secret is unknown.", inUse[0]), nil
	case strangers != "":
		return "The listed machines agree. They have lately kept out " + strangers + ", which had another secret. If it is not listed, give it the file only if it is yours, and was not lost.", nil
	case s.hasClients:
		return "Next: run 'coordctl auth enable'. While users are off, clients with credentials are refused.", nil
	}
	return "All machines use the same secret, and nothing is left to do on them. After a change, give the clients ca.pem again. " +
		"Passwords stay valid, also one of root: after a theft or a move, review them.", nil
}

func (s *secretReport) print(t *text) {
	t.line("MACHINE\tROLE\tSIGNS WITH\tALSO TRUSTS\tNOTE")
	for _, m := range s.Machines {
		signs, trusts, note := "-", "-", m.Error
		if len(m.Fingerprints) > 0 {
			signs, trusts = m.Fingerprints[0], cmp.Or(strings.Join(m.Fingerprints[1:], ","), "-")
		}
		if note == "" && m.AllowPlain {
			note = "not protected: --allow-plain"
		} else if note == "" && len(m.Fingerprints) > 0 && len(s.withoutTLS) > 0 {
			note = "refuses clients without TLS: no --allow-plain"
		}
		t.linef("%s\t%s\t%s\t%s\t%s", t.cell([]byte(m.Name)), m.Role, signs, trusts, t.cell([]byte(note)))
	}
	for _, m := range s.Lost {
		t.linef("%s\t%s\t-\t-\tlost, but still connected", t.cell([]byte(m.Name)), m.Role)
	}
	t.align(0)
	for _, note := range s.missingNames() {
		t.linef("\n%s", note)
	}
	if s.Next != "" {
		t.linef("\n%s", s.Next)
	}
}
