// Package elected has the commands for services that run on one machine of a fleet, under lock-leader@ or lock-timer@.
// It checks the names that an operator or a unit gives, and says what to do about a wrong one.
//
// [Request], [Fence] and [Ungate] act on a unit of this machine. [Find], [Move] and [Removable] act on its record in the store.
package elected

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/leader"
	"github.com/coordd/coordd/locksmith/internal/service/timer"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// Request asks to run a unit of this machine under a leadership or a lock. If one of its methods returns an
// [*action.Error], another try will not help.
type Request struct {
	Unit string        // such as scheduler, without .service
	Name string        // of the election or the lock; "": that of the unit
	TTL  time.Duration // see CheckTTL

	// These are only for Lead.
	MachineID string        // "": the host name alone names the candidate
	Check     []string      // a program that must exit with 0 on the leader
	Deadline  time.Duration // until a start has stopped waiting for other units, and until the first check has passed

	Connect func() (*clientv3.Client, error) // returns a new client
	Explain func(error) string               // turns an error of the store into a line for operators
	Report  func(line string)                // gets the state when it changes
	Ready   func()                           // tells the service manager that the process has started
}

// DefaultName returns the default name of a unit's election or lock.
func DefaultName(service string) string { return strings.TrimSuffix(service, ".service") }

// CheckTTL returns an error unless a unit can run under a lease with the TTL of the request.
func (q *Request) CheckTTL() error {
	const maxTTL = recipes.MaxTTLSeconds * time.Second
	isInRange := q.TTL >= unit.MinTTL && q.TTL <= maxTTL
	if isInRange && q.TTL%time.Second == 0 {
		return nil
	}
	return &action.Error{Text: fmt.Sprintf("--ttl is %v: give whole seconds from %v to %v",
		human.Duration(q.TTL), human.Duration(unit.MinTTL), human.Duration(maxTTL))}
}

// Lead is lock-leader@.service. It returns after ctx has ended and the unit has stopped.
func (q *Request) Lead(ctx context.Context) error {
	holder, err := q.holder()
	if err != nil {
		return err
	}

	candidate := &leader.Candidate{Holder: holder, MachineID: q.MachineID, Check: q.Check, Deadline: q.Deadline}
	return explainUnfit(candidate.Run(ctx))
}

// RunTimer is lock-timer@.service.
func (q *Request) RunTimer(ctx context.Context) error {
	holder, err := q.holder()
	if err != nil {
		return err
	}

	job := &timer.Job{Holder: holder, Zone: time.Local}
	return explainUnfit(job.Run(ctx))
}

func (q *Request) holder() (unit.Holder, error) {
	name := DefaultName(q.Unit)
	if name != q.Unit { // as the instance of a template, it would name another unit
		return unit.Holder{}, &action.Error{Text: fmt.Sprintf("name the service %s, without .service", name)}
	}
	u, err := unitNamed(q.Unit)
	if err != nil {
		return unit.Holder{}, err
	}

	return unit.Holder{
		Unit: u, Name: cmp.Or(q.Name, name), TTL: q.TTL,
		Connect: q.Connect, Explain: q.Explain, Report: q.Report, Ready: q.Ready,
	}, nil
}

func unitNamed(name string) (unit.Unit, error) {
	full := unitname.Full(name)
	if !unitname.IsService(full) {
		return unit.Unit{}, &action.Error{
			Text: fmt.Sprintf("%q is not the name of a service", name),
			Hint: "Name the service, also for a timer or a socket: report, not report.timer.",
		}
	}
	return unit.Unit{Name: full, MarkDir: markDir, Systemd: unit.Manager{}}, nil
}

// explainUnfit marks the error of a unit that can never run under a lease. It leaves other errors as they are.
func explainUnfit(err error) error {
	if errors.Is(err, unit.ErrUnfit) {
		return &action.Error{Text: err.Error(), Cause: err}
	}
	return err
}

// Fence kills a unit that runs under a [Request] and its parts, keeps them from starting, and waits for their cleanup.
func Fence(ctx context.Context, name string) error {
	u, err := unitNamed(name)
	if err != nil {
		return err
	}
	if err := u.Fence(ctx); err != nil {
		return fmt.Errorf("%s may still have processes: %w", u.Name, err)
	}
	return nil
}

// Ungate lets a unit start without the election that this machine has left. It returns what follows from that.
func Ungate(ctx context.Context, name string) (outcome string, _ error) {
	u, err := unitNamed(name)
	if err != nil {
		return "", err
	}

	isStillGated, err := u.Ungate(ctx)
	if err != nil {
		return "", err
	}

	if isStillGated {
		return fmt.Sprintf("%s has no marker file now, but it still has a gate. To see whose: systemctl cat %s", u.Name, input.ShellWord(u.Name)), nil
	}
	return fmt.Sprintf("%s can now start on this machine, even while another machine runs it.\n"+
		"The next boot starts it if it is enabled, or if another unit wants it.\n"+
		"To join the election again: systemctl enable --now %s", u.Name, input.ShellWord(unit.LeaderTemplate+"@"+u.Short())), nil
}

// Kill is the first step of [Fence]. It returns when the signals are sent.
func Kill(ctx context.Context, name string) error {
	u, err := unitNamed(name)
	if err != nil {
		return err
	}
	return u.Kill(ctx)
}
