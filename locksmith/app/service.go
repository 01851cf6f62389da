package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/service/leader"
	"github.com/coordd/coordd/locksmith/internal/service/timer"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes"
)

// MinServiceTTL is the shortest lease under which a unit can run.
const MinServiceTTL = unit.MinTTL

// ServiceRequest asks to run a unit of this machine under a leadership or a lock.
type ServiceRequest struct {
	Unit     string        // such as scheduler, without .service
	Name     string        // of the election or the lock; "": that of the unit
	TTL      time.Duration // whole seconds, at least MinServiceTTL
	Check    []string      // for Lead: a program that must exit with 0 on the leader
	Deadline time.Duration // for Lead: until a start has stopped waiting for other units, and until the first check has passed

	Connect func() (*clientv3.Client, error) // returns a new client
	Explain func(error) string               // turns an error of the store into a line for operators
	Report  func(line string)                // gets the state when it changes
	Ready   func()                           // tells the service manager that the process has started
}

// ServiceName returns the default name of a unit's election or lock.
func ServiceName(unit string) string { return strings.TrimSuffix(unit, ".service") }

func serviceUnit(name string) (unit.Unit, error) {
	full := unitname.Full(name)
	if !unitname.IsFull(full) || !strings.HasSuffix(full, ".service") || strings.HasSuffix(full, "@.service") {
		return unit.Unit{}, &Error{Text: fmt.Sprintf("%q is not the name of a service", name), Hint: "Name the service, also for a timer or a socket: report, not report.timer."}
	}
	return unit.Unit{Name: full, Systemd: unit.Manager{}}, nil
}

func (q *ServiceRequest) holder() (unit.Holder, error) {
	service, err := serviceUnit(q.Unit)
	if name := ServiceName(q.Unit); name != q.Unit { // as the instance of a template, it would name another unit
		err = &Error{Text: fmt.Sprintf("name the service %s, without .service", name)}
	}
	return unit.Holder{
		Unit: service, Name: cmp.Or(q.Name, ServiceName(q.Unit)), TTL: q.TTL, Connect: q.Connect, Explain: q.Explain, Report: q.Report, Ready: q.Ready,
	}, err
}

// Lead is lock-leader@.service. It returns after ctx has ended and the unit has stopped. An [*Error] says that another try will not help.
func (m *Machine) Lead(ctx context.Context, q *ServiceRequest) error {
	holder, err := q.holder()
	if err != nil {
		return err
	}
	id, _ := m.ID() // without one, the host name alone names the candidate
	return explainUnfit((&leader.Candidate{Holder: holder, MachineID: id, Check: q.Check, Deadline: q.Deadline}).Run(ctx))
}

// RunTimer is lock-timer@.service.
func (m *Machine) RunTimer(ctx context.Context, q *ServiceRequest) error {
	holder, err := q.holder()
	if err != nil {
		return err
	}
	return explainUnfit((&timer.Job{Holder: holder, Zone: time.Local}).Run(ctx))
}

func explainUnfit(err error) error {
	if errors.Is(err, unit.ErrUnfit) {
		return &Error{Text: err.Error(), cause: err}
	}
	return err
}

// FenceService kills a unit that runs under Lead or RunTimer and its parts, keeps them from starting, and waits for their cleanup.
func FenceService(ctx context.Context, name string) error {
	unit, err := serviceUnit(name)
	if err != nil {
		return err
	}
	if err := unit.Fence(ctx); err != nil {
		return fmt.Errorf("%s may still have processes: %w", unit.Name, err)
	}
	return nil
}

// KillService is the first step of FenceService. It returns when the signals are sent.
func KillService(ctx context.Context, name string) error {
	unit, err := serviceUnit(name)
	if err != nil {
		return err
	}
	return unit.Kill(ctx)
}

// Services lists the services that the user may read or, with a name, that one.
func (c *Client) Services(ctx context.Context, name string) (*Result, error) {
	if name == "" {
		all, err := recipes.ListServices(ctx, c.Store)
		return showServices(all...), err
	}
	s, err := c.service(ctx, name)
	return showServices(s), err
}

func showServices(all ...recipes.Service) *Result {
	return show(append([]recipes.Service{}, all...), func(w io.Writer) { writeServices(w, all) }) // JSON never has null
}

func (c *Client) service(ctx context.Context, name string) (recipes.Service, error) {
	s, err := recipes.ReadService(ctx, c.Store, name)
	if err == nil && len(s.Candidates) == 0 {
		err = &Error{Text: fmt.Sprintf("no machine is a candidate for %q", name), Hint: "'locksmithctl service list' shows the names."}
	}
	return s, err
}

func writeServices(w io.Writer, all []recipes.Service) {
	if len(all) == 0 {
		fmt.Fprintln(w, "There are no services. To run one on exactly one machine, run on each: systemctl enable --now lock-leader@UNIT")
	}
	for _, s := range all {
		fmt.Fprintf(w, "%s: %s\n", line.Printable(s.Name), leader.DescribeLeader(&s))
		for _, candidate := range s.Candidates {
			state := "standby"
			if !candidate.IsReady {
				state = "not ready: " + leader.WhyNotReady(candidate)
			} else if s.Leader != nil && s.Leader.Lease == candidate.Lease {
				state = "leader"
			}
			fmt.Fprintf(w, "  %s\t%s\n", line.Printable(candidate.Host), state)
			for _, problem := range []string{candidate.Report.FailedCleanup, candidate.Report.Hazard, candidate.Report.FailedParts} {
				if problem != "" {
					fmt.Fprintf(w, "  \tproblem: %s\n", line.Printable(problem))
				}
			}
		}
	}
}

// MoveService hands a service over to a host or, if that is "", to the next standby. It returns when the service runs there.
func (c *Client) MoveService(ctx context.Context, name, to, reason string) (*Result, error) {
	reading, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	s, err := c.service(reading, name)
	if err != nil {
		return nil, err
	}
	hint := "'locksmithctl service list " + name + "' shows the candidates."
	move := &leader.Move{Store: c.Store, Name: name, To: to, Reason: cmp.Or(reason, "moved by "+c.By), Report: func(text string) { fmt.Fprintln(c.Notes, text) }}
	target, err := move.Target(&s)
	switch {
	case errors.Is(err, leader.ErrLeadsAlready):
	case err != nil:
		return nil, &Error{Text: err.Error(), Hint: hint, cause: err}
	case c.DryRun:
		return say(s, "Would move %s to %s.\n", name, line.Printable(s.Waiting[target].Holder.Host)), nil
	default:
		if s, err = move.Run(ctx, s, target); errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return nil, &Error{Text: "the move has not ended in time, and may go on: " + leader.DescribeLeader(&s), Hint: hint, cause: err}
		} else if err != nil {
			return nil, err
		}
	}
	return say(s, "%s: %s\n", name, leader.DescribeLeader(&s)), nil
}

// ForgetService removes a candidate that is not ready or, without a host, all candidates of a service.
func (c *Client) ForgetService(ctx context.Context, name, host string) (*Result, error) {
	s, err := c.service(ctx, name)
	if err != nil {
		return nil, err
	}
	chosen := slices.DeleteFunc(s.Candidates, func(other recipes.ServiceCandidate) bool {
		return host != "" && other.MachineID != host && !machine.SameHost(other.Host, host)
	})
	if len(chosen) == 0 {
		return nil, &Error{Text: fmt.Sprintf("%q is no candidate for %s", host, name), Hint: "'locksmithctl service list " + name + "' shows the candidates."}
	}
	var hosts []string
	for _, candidate := range chosen {
		if hosts = append(hosts, line.Printable(candidate.Host)); candidate.IsReady {
			return nil, &Error{Text: line.Printable(candidate.Host) + " is ready", Hint: "To take it out, run there: systemctl disable --now lock-leader@UNIT"}
		}
	}
	for _, candidate := range chosen {
		if !c.DryRun && err == nil {
			err = recipes.ForgetCandidate(ctx, c.Store, candidate)
		}
	}
	what := fmt.Sprintf("%s as a candidate for %s.\n", strings.Join(hosts, ", "), name)
	return c.did(err, chosen, "Would forget "+what, "Forgot "+what)
}

// serviceFolders has a folder of credentials for each unit.
const serviceFolders = "/etc/locksmith/services/"

// ServiceCredentials returns the folder of credentials that this machine has for a unit, or "".
func ServiceCredentials(unit string) string {
	folder := serviceFolders + ServiceName(unit)
	if info, err := os.Stat(folder); err != nil || !info.IsDir() || !unitname.IsFull(unitname.Full(unit)) {
		return ""
	}
	return folder
}

// ServiceVariables returns what the file of lock-leader@ and lock-timer@ sets for a unit, as NAME=value.
func ServiceVariables(unit string) []string {
	if !unitname.IsFull(unitname.Full(unit)) {
		return nil
	}
	return config.ControlVariables(serviceFolders + ServiceName(unit) + ".env")
}
