package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

var secretSwitchCommand = command{
	use:   "switch",
	short: "Make the machines of an open cluster call each other with TLS",
	long: `Make the machines of an open cluster call each other with TLS. It changes the peer URLs of one member after the other
to https, those of the leader last, and stops if a member does not answer.
Before, restart each machine with --secret-file and --allow-plain. If one lacks the secret, nothing changes.

From then on, no machine starts without the secret. If the command is interrupted, repeat it.`,
	example: `  coordctl secret switch`,
	formats: simpleFormat,
	run:     func(r request) error { return r.connect(r.endpoints, switchToSecret) },
}

// reportAge is for how long a member reuses the answers of the others.
const reportAge = time.Second

// plainMember is a member whose peer URLs lack TLS.
type plainMember struct {
	id      uint64
	name    string
	newURLs []string
}

func switchToSecret(r request) error {
	report, err := r.awaitSecrets(settleTime, nil, (*secretReport).agrees)
	if err != nil {
		return err
	}
	if err := report.disagreement(); err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	if len(report.Machines[0].Fingerprints) == 0 {
		return errors.New("nothing was changed: no machine has a secret. " + restartWithSecret)
	}
	for _, m := range report.switchOrder() {
		if err := switchMember(r, m); err != nil {
			return fmt.Errorf("the switch has stopped at %s; repeat the command to finish it: %w", m.name, err)
		}
		r.notef("Switched %s.", m.name)
	}
	if report, err = r.awaitSecrets(settleTime+r.commandTimeout, nil, (*secretReport).switched); err != nil {
		return err
	}
	if !report.switched() {
		return errors.New("not all machines have confirmed the switch; see 'coordctl secret status'")
	}
	report.warnOfDiscovery(r)
	next, _ := report.next() // they agree
	_, err = fmt.Fprintf(r.stdout, "All machines call each other with TLS.\n%s\n", next)
	return err
}

// switchOrder puts the leader last. If TLS does not pass between the machines, the switch then cuts off only one follower.
func (s *secretReport) switchOrder() []plainMember {
	var followers, leader []plainMember
	for _, m := range s.withoutTLS {
		if m.id == s.leader {
			leader = append(leader, m)
		} else {
			followers = append(followers, m)
		}
	}
	return append(followers, leader...)
}

// switchMember makes the others reconnect to a member with TLS, and waits until all members answer and have a leader.
func switchMember(r request, m plainMember) error {
	err := r.timed(func(r request) error {
		_, err := r.MemberUpdate(r.ctx, m.id, m.newURLs)
		return err
	})
	if err != nil {
		return err
	}
	if !retry.Sleep(r.ctx, reportAge) {
		return r.ctx.Err()
	}
	report, err := r.awaitSecrets(settleTime+r.commandTimeout, nil, (*secretReport).agrees)
	if err != nil {
		return err
	}
	return report.disagreement()
}

// discoveryWarning names the machines of a moving cluster through which a password could still travel in clear, or returns "".
func (s *secretReport) discoveryWarning() string {
	if s.names(func(m machineSecrets) bool { return m.AllowPlain }) == "" {
		return ""
	}
	const risk = "Until then, clients that discover members, such as Patroni, may send their passwords without TLS."
	if open := s.names(func(m machineSecrets) bool { return !m.isSilent && len(m.Fingerprints) == 0 }); open != "" {
		return "Warning: restart " + open + " with --secret-file and --allow-plain before you hand out credentials. " + risk
	}
	// The releases that tell http URLs to a caller with TLS are those that report no certified hosts.
	if earlier := s.names(func(m machineSecrets) bool { return m.AllowPlain && len(m.certifiedHosts) == 0 }); earlier != "" {
		return "Warning: upgrade coordd on " + earlier + " before you hand out credentials. " + risk
	}
	return ""
}

func (s *secretReport) warnOfDiscovery(r request) {
	if warning := s.discoveryWarning(); warning != "" {
		r.notef("%s", warning)
	}
}
