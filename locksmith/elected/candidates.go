package elected

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/service/leader"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/services"
)

// Find returns the service with this name. One without candidates is an error, because the name is probably wrong.
func Find(ctx context.Context, store *clientv3.Client, name string) (services.Service, error) {
	s, err := services.Read(ctx, store, name)
	if err != nil {
		return s, err
	}
	if len(s.Candidates) == 0 {
		return s, &action.Error{Text: fmt.Sprintf("no machine is a candidate for %q", name), Hint: "'locksmithctl service list' shows the names."}
	}
	return s, nil
}

func listHint(name string) string {
	return "'locksmithctl service list " + input.ShellWord(name) + "' shows the candidates."
}

// Move hands a service over to another machine.
type Move struct {
	Store   *clientv3.Client
	Name    string        // of the service
	To      string        // a host; "": the next standby
	Reason  string        // for the journal of the leader
	Timeout time.Duration // of the first read
	DryRun  bool
	Report  func(line string) // gets the progress
}

// Run returns when the service runs on the other machine. It returns the service as it is then, and a line for the operator.
func (m *Move) Run(ctx context.Context) (s services.Service, outcome string, err error) {
	reading, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	s, err = Find(reading, m.Store, m.Name)
	if err != nil {
		return s, "", err
	}

	move := &leader.Move{Store: m.Store, Name: m.Name, To: m.To, Reason: m.Reason, Report: m.Report}
	target, err := move.Target(&s)
	switch {
	case errors.Is(err, leader.ErrLeadsAlready):
		return s, m.Name + ": " + leader.DescribeLeader(&s), nil
	case err != nil:
		return s, "", &action.Error{Text: err.Error(), Hint: listHint(m.Name), Cause: err}
	case m.DryRun:
		return s, fmt.Sprintf("Would move %s to %s.", m.Name, line.Printable(s.Waiting[target].Holder.Host)), nil
	}

	s, err = move.Run(ctx, s, target)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		text := "the move has not ended in time, and may continue: " + leader.DescribeLeader(&s)
		return s, "", &action.Error{Text: text, Hint: listHint(m.Name), Cause: err}
	}
	if err != nil {
		return s, "", err
	}
	return s, m.Name + ": " + leader.DescribeLeader(&s), nil
}

// Removable returns the candidates of a service that have this host name or machine id or, with "", all. It refuses if one
// of them is ready: only a machine that is gone may be removed from outside.
func Removable(ctx context.Context, store *clientv3.Client, name, host string) (chosen []services.Candidate, err error) {
	s, err := Find(ctx, store, name)
	if err != nil {
		return nil, err
	}

	for _, candidate := range s.Candidates {
		isMeant := host == "" || candidate.MachineID == host || machine.SameHost(candidate.Host, host)
		if !isMeant {
			continue
		}
		if candidate.IsReady {
			return nil, &action.Error{
				Text: line.Printable(candidate.Host) + " is ready",
				Hint: "To take it out, run there: systemctl disable --now lock-leader@UNIT",
			}
		}
		chosen = append(chosen, candidate)
	}

	if len(chosen) == 0 {
		return nil, &action.Error{Text: fmt.Sprintf("%q is no candidate for %s", host, name), Hint: listHint(name)}
	}
	return chosen, nil
}
