package secrets

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/coordd/coordd/recipes/input"
)

const (
	// RestartClients says which clients a change of the secret shuts out, unless they restart in time.
	RestartClients = "restart those that read ca.pem only at their start, such as kube-apiserver and all programs with etcd's libraries"

	ifLost = "A machine that is lost or stolen must get no new secret: 'coordctl member remove' it, or 'member retire' an observer, and name it in 'secret status --lost'"
)

// FirstStep says how to protect machines that have no secret, without a final period. The move with --allow-plain is only for a
// cluster without TLS: it would open the ports that certificates keep closed.
func (s *Report) FirstStep() string {
	if s.hasOwnTLS || s.allPeerTLS {
		return s.restart.Advise("The cluster has certificates of its own, so keep their flags, and follow docs/guides/tls.md. " +
			"It says how to give the members a CA of their own, and how to move to a secret")
	}
	if silent := s.Names(func(m Machine) bool { return m.IsSilent }); silent != "" {
		return "The move to a secret needs all machines, so first fix " + silent
	}
	return s.restart.Advise("Follow docs/guides/protect-open-cluster.md: give all machines the same secret, " +
		"and restart each with --secret-file and --allow-plain, one after the other")
}

// Agrees reports whether there is no [Report.Disagreement].
func (s *Report) Agrees() bool { return s.Disagreement() == nil }

// Switched reports whether all machines call each other with TLS.
func (s *Report) Switched() bool {
	return s.Agrees() && len(s.withoutTLS) == 0 && s.Names(func(m Machine) bool { return !m.Switched }) == ""
}

// Disagreement returns nil if all machines answer, and use the same secrets in the same order, or all use none.
func (s *Report) Disagreement() error {
	if len(s.Machines) == 0 {
		return errors.New("the asked machine knows no members yet")
	}
	if names := s.Names(func(m Machine) bool { return slices.Contains(s.LostNames, m.Name) }); names != "" {
		return fmt.Errorf("--lost names a member: %s. First run 'coordctl member remove'", names)
	}
	if len(s.MayVote) > 0 {
		return fmt.Errorf("a lost observer can still get a vote. First run 'coordctl member retire %s'", input.ShellWord(s.MayVote[0]))
	}
	if names := s.Names(Machine.differsInTLS); names != "" && !s.hasOwnTLS {
		return fmt.Errorf("the asked machine and %s do not both use TLS. During a move, --secret-file needs --allow-plain beside it, on every machine", names)
	}
	if names := s.Names(func(m Machine) bool { return m.Error != "" }); names != "" {
		return fmt.Errorf("no answer, or no usable secret file, on %s. Mend that first. %s", names, ifLost)
	}
	first := s.Machines[0]
	differ := s.Names(func(m Machine) bool { return !slices.Equal(m.Fingerprints, first.Fingerprints) })
	lack := s.Names(func(m Machine) bool { return len(m.Fingerprints) == 0 })
	switch {
	case differ == "":
		return nil
	case lack != "":
		return fmt.Errorf("no secret on %s. %s", lack, s.FirstStep())
	}
	return fmt.Errorf("the secret file on %s differs from that on %s. Your machines need the same lines in the same order: "+
		"copy the file that was edited last to all of them. %s", differ, first.Name, ifLost)
}

// Stage is how far a cluster is in its move to a secret, or in a change of it.
type Stage int

// The stages.
const (
	NoSecret Stage = iota
	Moving         // some machine still serves or calls without TLS
	Changing       // the machines trust several secrets, or one that is lost
	UsersOff       // there are users, but they cannot log in
	Settled
)

// Step is what an operator does next.
type Step struct {
	Stage   Stage
	Text    string
	Command string // that takes the step, if one does and the facts show that it is safe
	Cost    string // of the command
}

// switchStep returns the step that makes the members reconnect with TLS. That cuts off one after the other for a moment.
func (s *Report) switchStep() Step {
	step := Step{
		Stage:   Moving,
		Text:    "Next: run 'coordctl secret switch'.",
		Command: "coordctl secret switch",
		Cost:    "from then on, no machine starts without the secret",
	}
	if s.halfSwitched {
		step.Text += " The switch is half done, so every machine needs the secret already."
	}
	return step.unless(s.restart.Obstacle)
}

// unless returns the step, or advice to wait if there is an obstacle.
func (s Step) unless(obstacle string) Step {
	if obstacle == "" {
		return s
	}
	return Step{Stage: s.Stage, Text: "The next step must wait, because " + obstacle + ". Mend that first."}
}

// NextStep returns an error if the machines disagree.
func (s *Report) NextStep() (Step, error) {
	if err := s.Disagreement(); err != nil {
		return Step{}, fmt.Errorf("the next step is not safe: %w", err)
	}
	strangers := s.hosts(func(m Machine) []string { return strings.Fields(m.Stranger) })
	open, inUse := s.Names(func(m Machine) bool { return m.AllowPlain }), s.Machines[0].Fingerprints
	switch {
	case len(inUse) == 0:
		return Step{Stage: NoSecret, Text: "The cluster has no secret. " + s.FirstStep() + "."}, nil
	case !s.Switched():
		return s.switchStep(), nil
	case open != "":
		return s.nextOfMove(open), nil
	case len(inUse) > 1:
		return Step{Stage: Changing, Text: s.nextOfChange()}, nil
	case slices.ContainsFunc(s.Lost, func(m Machine) bool { return slices.Contains(m.Fingerprints, inUse[0]) }):
		return Step{Stage: Changing, Text: "Next: change the secret. A lost machine has it."}, nil
	case len(s.Lost) < len(s.LostNames):
		return Step{Stage: Changing, Text: fmt.Sprintf("Next: change the secret, unless you have made %s after the loss. "+
			"Not every machine of --lost is connected, so its secret is unknown.", inUse[0])}, nil
	case strangers != "":
		return Step{Stage: Settled, Text: "The listed machines agree. They have lately kept out " + strangers + ", which had another secret. " +
			"If it is not listed, give it the file only if it is yours, and was not lost."}, nil
	case s.hasClients:
		enable := Step{
			Stage:   UsersOff,
			Text:    "Next: run 'coordctl auth enable'. While user authentication is disabled, clients with credentials are refused.",
			Command: "coordctl auth enable",
			Cost:    "admits every user of 'coordctl user list'",
		}
		return enable.unless(s.whyNotChange), nil
	}
	return Step{Stage: Settled, Text: "All machines use the same secret, and nothing is left to do on them. After a change, give the clients ca.pem again: until they read it, they trust the old secret. " +
		"Passwords stay valid, also one of root: after a theft or a move, review them."}, nil
}

// nextOfMove returns the step after the switch, while the machines in open still run with --allow-plain.
func (s *Report) nextOfMove(open string) Step {
	restart := "Next: restart " + open + " without --allow-plain, one after the other"
	switch plain := s.PlainClients(); {
	case plain != "" && s.UsersEnabled:
		restart += ". That cuts off the clients that have lately called without TLS: " + plain
	case plain != "":
		return Step{Stage: Moving, Text: "Next: give credentials and https endpoints to the clients that have lately called without TLS: " + plain +
			". Restart those that discover members, such as Patroni."}
	case !s.UsersEnabled:
		return Step{Stage: Moving, Text: "Next: if all clients have credentials or the secret, run 'coordctl auth enable'. It refuses the others."}
	}
	return Step{Stage: Moving, Text: s.restart.Advise(restart) + "."}
}

// nextOfChange returns the next step while the machines have several secrets. Their files do not say which one is new.
// Users with old certificates do not make the step unsafe: a thief of the old secret could stay listed for ever.
func (s *Report) nextOfChange() string {
	if users := s.union(func(m Machine) []string { return m.OldCertificateUsers }); len(users) > 0 {
		return "Next: run 'coordctl credentials refresh' for the users that have lately been connected with a certificate of an old line: " +
			strings.Join(users, ", ") + ". Copy their directories, and restart their programs. Clients that are off are not listed. Then delete the other lines."
	}
	return fmt.Sprintf("Next: if %s is the old secret, give all clients the new ca.pem with 'coordctl credentials refresh', and %s. "+
		"Only then move the new line to the top, or they fail when they next connect. "+
		"If it is the new one, refresh the directories that have a certificate, then delete the other lines.", s.Machines[0].Fingerprints[0], RestartClients)
}

// SwitchOrder puts the leader last. If TLS does not pass between the machines, the switch then cuts off only one follower.
func (s *Report) SwitchOrder() []PlainMember {
	var followers, leader []PlainMember
	for _, m := range s.withoutTLS {
		if m.ID == s.leader {
			leader = append(leader, m)
		} else {
			followers = append(followers, m)
		}
	}
	return append(followers, leader...)
}

// DiscoveryWarning names the machines of a moving cluster through which a password could still travel in clear, or returns "".
func (s *Report) DiscoveryWarning() string {
	if s.Names(func(m Machine) bool { return m.AllowPlain }) == "" {
		return ""
	}
	if open := s.Names(func(m Machine) bool { return !m.IsSilent && len(m.Fingerprints) == 0 }); open != "" && !s.hasOwnTLS {
		return "Warning: restart " + open + " with --secret-file and --allow-plain before you hand out credentials. " +
			"Until then, clients that discover members, such as Patroni, may send their passwords without TLS."
	}
	return ""
}
