package leader

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
	"github.com/coordd/coordd/recipes/services"
)

const maxStatusBytes = 1000

// setStatus reports the state of the candidate, unless that is what it has reported last.
func (c *Candidate) setStatus(state standby.State, format string, args ...any) {
	status := standby.Status{State: state, Text: line.Of(fmt.Sprintf(format, args...), maxStatusBytes)}
	c.mu.Lock()
	defer c.mu.Unlock()
	if status != c.status {
		c.status = status
		c.showStatus()
	}
}

// setParts tells people, the guard and reboots which units belong to the service.
func (c *Candidate) setParts(parts []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Equal(parts, c.parts) {
		return
	}
	if c.Dir.WriteParts(c.Unit.Name, parts) == nil { // otherwise the next look tries again
		c.parts = parts
		c.showStatus()
	}
}

// showStatus needs mu.
func (c *Candidate) showStatus() {
	text := c.status.Text
	if len(c.parts) > 0 {
		text += "; parts: " + line.Of(strings.Join(c.parts, ", "), maxStatusBytes)
	}
	c.Report(text)
}

// showLeader keeps the status of a standby up to date, until ctx ends.
func (c *Candidate) showLeader(ctx context.Context, s *store) {
	const startInterval = 500 * time.Millisecond
	c.setStatus(standby.Ready, "standby")
	for ctx.Err() == nil {
		for now := range recipes.NewElection(s.session, c.Name, nil).Observe(ctx) {
			if now.KV != nil && !strings.HasPrefix(string(now.KV.Key), recipes.DefaultElectionPrefix+"/") {
				c.setStatus(standby.Ready, "standby; a client of etcd leads, with the key %s", line.Printable(string(now.KV.Key)))
			}
			if !c.showLeaderOnce(ctx, s) {
				break // the leader still starts its service
			}
		}
		retry.Sleep(ctx, startInterval)
	}
}

// showLeaderOnce reports whether the status lasts as long as the leader does.
func (c *Candidate) showLeaderOnce(ctx context.Context, s *store) (isSettled bool) {
	service, err := services.Read(ctx, s.client, c.Name)
	if err != nil {
		return false
	}
	if service.Leader != nil && service.Leader.Lease != s.session.Lease() {
		c.setStatus(standby.Ready, "standby; %s", DescribeLeader(&service))
	}
	if leading := service.Leading(); leading != nil && leading.IsReady && isRunning(&service) {
		c.setFailure("")
	}
	return service.Leader == nil || isRunning(&service)
}

// isRunning reports whether a service has a leader that has started it. Another program that leads does not tell.
func isRunning(s *services.Service) bool {
	if leading := s.Leading(); leading != nil {
		return !leading.RunningSince.IsZero()
	}
	return s.Leader != nil && !isOfUnit(s.Leader)
}

// isOfUnit reports whether a place is that of lock-leader@, which gives the unit as its reason.
func isOfUnit(p *recipes.Place) bool { return strings.HasSuffix(p.Holder.Reason, ".service") }

// DescribeLeader says who leads a service, and since when.
func DescribeLeader(s *services.Service) string {
	switch leading, next := s.Leading(), s.WaitingForEtcd(); {
	case next != nil:
		return line.Printable(next.Holder.Host + " is next, and waits for a client of etcd that has a key below " + s.Name + "/")
	case s.Leader == nil:
		return "nobody leads"
	case leading == nil && isOfUnit(s.Leader):
		return "nobody runs it until an old lease of " + line.Printable(s.Leader.Holder.Host) + " has ended"
	case leading == nil:
		return line.Printable(s.Leader.Holder.Identity) + " leads without lock-leader@"
	case s.IsDown():
		return line.Printable(leading.Host + " leads, but the service does not work: " + leading.Report.Failure)
	case leading.RunningSince.IsZero():
		return line.Printable(leading.Host) + " leads, and starts the service"
	default:
		return line.Printable(leading.Host) + " leads since " + unit.ClockTime(leading.RunningSince)
	}
}

func askedBy(asker *recipes.Holder) error {
	return fmt.Errorf("%s has asked for a handover: %s", asker.Identity, asker.Reason)
}
