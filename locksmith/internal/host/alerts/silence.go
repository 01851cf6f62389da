package alerts

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

const (
	// silenceTimeout limits all requests of one call.
	silenceTimeout = 10 * time.Second
	// alertLag is how long Prometheus may take to notice that a machine is healthy again.
	alertLag = 2 * time.Minute
	// agentCreator begins the creator of each agent's silences. Other releases look for it, so it must not change.
	agentCreator = "locksmithd on "
)

// Silencer keeps the alerts of this machine from paging while it is down on purpose.
type Silencer struct{ Settings *config.Silence }

// Silence makes this machine's silence in Alertmanager, or extends it to silence.duration from now. It does nothing
// without silence.url. All times are those of Alertmanager's clock.
func (m Silencer) Silence(ctx context.Context, self slots.Request, why string) error {
	c := m.Settings
	if !c.IsSet() {
		return nil
	}
	matchers, err := c.MatchersFor(self.Hostname)
	if err != nil {
		return fmt.Errorf("silence.matchers: %w", err)
	}
	ctx, cancel := human.WithTimeout(ctx, silenceTimeout)
	defer cancel()
	server := silenceServer(c)
	own, now, err := server.silencesOf(ctx, self)
	if err != nil {
		return err
	}
	s := silence{
		Matchers:  matchers,
		StartsAt:  now.Add(-time.Hour), // Alertmanager moves it to its own present; a start in its future would leave a gap
		EndsAt:    now,
		CreatedBy: creatorOf(self),
		Comment:   "Planned downtime: " + line.Of(why, maxReason) + "\n" + endNote(now),
	}
	for _, old := range own {
		if old.Status.State == silenceActive && old.hasMatchers(matchers) {
			s = old // with the same start and matchers, Alertmanager changes it in place
		}
	}
	end := now.Add(c.Duration)
	if !end.After(s.EndsAt) {
		return nil
	}
	if err := server.put(ctx, s.until(end)); err != nil {
		return fmt.Errorf("alertmanager: write the silence: %w", err)
	}
	return nil
}

// Unsilence expires this machine's silence. If the machine is healthy and alerts under the silence still fire, it
// shortens the silence to alertLag instead. It does nothing without silence.url, and only reads if there is no silence.
func (m Silencer) Unsilence(ctx context.Context, self slots.Request, isHealthy bool) error {
	c := m.Settings
	if !c.IsSet() {
		return nil
	}
	ctx, cancel := human.WithTimeout(ctx, silenceTimeout)
	defer cancel()
	server := silenceServer(c)
	own, now, err := server.silencesOf(ctx, self)
	if err != nil {
		return err
	}
	var errs []error
	for _, s := range own { // there are several if the matchers have changed
		var err error
		switch end := now.Add(alertLag); {
		case !isHealthy || !server.mayMuteAlerts(ctx, s.ID):
			err = server.expire(ctx, s.ID)
		case s.EndsAt.After(end):
			err = server.put(ctx, s.until(end))
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("alertmanager: end the silence %s: %w", s.ID, err))
		}
	}
	return errors.Join(errs...)
}

// CheckSilence returns the matchers of a machine, and an error unless Alertmanager lists its silences. It changes
// nothing, so it does not prove that the agent may write.
func CheckSilence(ctx context.Context, c *config.Silence, self slots.Request) (config.Matchers, error) {
	matchers, err := c.MatchersFor(self.Hostname)
	if err != nil {
		return nil, fmt.Errorf("silence.matchers: %w", err)
	}
	ctx, cancel := human.WithTimeout(ctx, silenceTimeout)
	defer cancel()
	_, _, err = silenceServer(c).silencesOf(ctx, self)
	return matchers, err
}

func silenceServer(c *config.Silence) alertmanager {
	return alertmanager{url: c.URL, tokenFile: c.TokenFile, caFile: c.CAFile}
}

// creatorOf identifies a machine. Clones may share the ID, and host names repeat.
func creatorOf(self slots.Request) string {
	return fmt.Sprintf("%s%s (%s)", agentCreator, self.Hostname, self.ID)
}

// isOfAgent reports whether the agent of any machine has made s.
func (s *silence) isOfAgent() bool { return strings.HasPrefix(s.CreatedBy, agentCreator) }

// hasMatchers reports whether s has just these matchers, in any order.
func (s *silence) hasMatchers(want config.Matchers) bool {
	byText := func(a, b config.Matcher) int { return strings.Compare(a.String(), b.String()) }
	return slices.Equal(slices.SortedFunc(slices.Values(s.Matchers), byText), slices.SortedFunc(slices.Values(want), byText))
}

// endNote is the line of a comment that records which end the agent has set. An edit keeps the creator of a silence, so
// only this line shows that a person has moved the end.
func endNote(end time.Time) string {
	return "The agent ends this silence by " + end.UTC().Format(time.RFC3339) + ", unless you change its end."
}

// until returns s with another end. It keeps what a person has added to the comment.
func (s *silence) until(end time.Time) silence {
	next := *s
	next.EndsAt, next.Comment = end, strings.Replace(s.Comment, endNote(s.EndsAt), endNote(end), 1)
	return next
}

// silencesOf returns the silences of a machine that have not expired, and the server's time. It leaves out those whose
// end a person has moved.
func (a alertmanager) silencesOf(ctx context.Context, self slots.Request) (own []silence, now time.Time, err error) {
	all, now, err := a.silences(ctx)
	if err != nil {
		return nil, now, fmt.Errorf("alertmanager: read the silences: %w", err)
	}
	creator := creatorOf(self)
	for _, s := range all {
		if s.CreatedBy == creator && s.Status.State != silenceExpired && strings.Contains(s.Comment, endNote(s.EndsAt)) {
			own = append(own, s)
		}
	}
	return own, now, nil
}

// mayMuteAlerts reports whether alerts fire under a silence. Without an answer it says yes, and leaves time to shorten the silence.
func (a alertmanager) mayMuteAlerts(ctx context.Context, id string) bool {
	ctx, cancel := human.WithTimeout(ctx, silenceTimeout/3)
	defer cancel()
	alerts, err := a.alerts(ctx, url.Values{"active": {"false"}, "silenced": {"true"}, "inhibited": {"true"}, "filter": nil, "receiver": nil})
	return err != nil || slices.ContainsFunc(alerts, func(alert managedAlert) bool { return slices.Contains(alert.Status.SilencedBy, id) })
}
