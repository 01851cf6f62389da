package alerts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/fetch"
)

// The series ALERTS can be empty while an alert fires: Prometheus writes it only from the third evaluation after its start, and a
// query misses it if the rule's group is evaluated less often than every five minutes. This file asks the rule manager instead.

const (
	// firstScrapes is how long a server needs, once it is ready, to scrape each target once, at the default interval of a minute.
	firstScrapes = 90 * time.Second
	// refireTime is how long an alert that was firing can be pending after a start. Prometheus restores the state of an
	// alert only if its "for" is at least ten minutes. The rest is for the first scrapes.
	refireTime = 15 * time.Minute
	// restoringEvaluations is how many evaluations after a start it takes to restore the state of the other alerts.
	restoringEvaluations = 3
	// maxReplay is how long a server may need to read its write-ahead log.
	maxReplay = time.Hour
	// longUptime is the uptime from which the list of rules, which can be large, is not read.
	longUptime = 24 * time.Hour
)

// ruleGroup is a group of rules, as /api/v1/rules reports it.
type ruleGroup struct {
	IntervalSeconds float64 `json:"interval"`
	Rules           []struct {
		Type        string    `json:"type"`
		Name        string    `json:"name"`
		State       string    `json:"state"`
		EvaluatedAt time.Time `json:"lastEvaluation"`
	} `json:"rules"`
}

// runtimeInfo is the answer of /api/v1/status/runtimeinfo.
type runtimeInfo struct {
	StartedAt    time.Time `json:"startTime"`
	ConfiguredAt time.Time `json:"lastConfigTime"`
}

// readyAt returns when the server began to scrape. It loads its configuration after it has read the write-ahead log, which can take
// minutes. An early reload looks the same, and only makes the wait longer.
func (r *runtimeInfo) readyAt() time.Time {
	if delay := r.ConfiguredAt.Sub(r.StartedAt); delay > 0 && delay < maxReplay {
		return r.ConfiguredAt
	}
	return r.StartedAt
}

// alertsOfRules returns the name of each alert that the server's own rules have as firing.
func alertsOfRules(ctx context.Context, c *config.Prometheus) (names []string, err error) {
	var data struct {
		Alerts []struct {
			Labels map[string]string `json:"labels"`
			State  string            `json:"state"`
		} `json:"alerts"`
	}
	if _, err := getOptional(ctx, c, "api/v1/alerts", nil, &data); err != nil {
		return nil, err
	}

	for _, a := range data.Alerts {
		if isFiring(a.State) {
			names = append(names, a.Labels["alertname"])
		}
	}
	return names, nil
}

// checkStart returns an error if the server has started so recently that it cannot know all firing alerts yet.
func checkStart(ctx context.Context, c *config.Prometheus) error {
	var runtime runtimeInfo
	now, err := getOptional(ctx, c, "api/v1/status/runtimeinfo", nil, &runtime)
	if err != nil {
		return err
	}

	uptime := now.Sub(runtime.readyAt()) // centuries if the server does not say
	if uptime < firstScrapes {
		return errors.New("the server has just started, and has yet to scrape its targets")
	}
	if uptime > longUptime {
		return nil
	}

	var data struct {
		Groups []ruleGroup `json:"groups"`
	}
	if _, err := getOptional(ctx, c, "api/v1/rules", url.Values{"type": {"alert"}}, &data); err != nil {
		return err
	}

	canBlock := alertFilter(c)
	for _, group := range data.Groups {
		if err := group.checkStart(runtime.readyAt(), uptime, canBlock); err != nil {
			return err
		}
	}
	return nil
}

// checkStart returns an error if an alert of the group may have been firing before the start, and cannot fire again yet.
func (g *ruleGroup) checkStart(readyAt time.Time, uptime time.Duration, canBlock func(name string) bool) error {
	interval := time.Duration(g.IntervalSeconds * float64(time.Second))
	if uptime > refireTime+restoringEvaluations*interval {
		return nil
	}

	for _, rule := range g.Rules {
		switch {
		case rule.Type != "alerting", !canBlock(rule.Name):
		case rule.EvaluatedAt.Before(readyAt.Add(firstScrapes)):
			return fmt.Errorf("the server has just started, and has yet to evaluate the alert %q with new samples", rule.Name)
		case rule.State == "pending":
			return fmt.Errorf("the server has just started, and the pending alert %q may have been firing before", rule.Name)
		}
	}
	return nil
}

// getOptional reads the data of a route that Thanos, VictoriaMetrics or a proxy may lack, and returns the time of the server's clock.
// Without the route, data stays empty. A server that fails or is overloaded causes an error.
func getOptional(ctx context.Context, c *config.Prometheus, path string, parameters url.Values, data any) (now time.Time, err error) {
	r, err := fetch.Do(ctx, http.MethodGet, alertsRequest(c, path, parameters), nil)
	if err != nil {
		return time.Time{}, fmt.Errorf("%s: %w", path, err)
	}
	if isTransient(r.Status) {
		return time.Time{}, fmt.Errorf("%s: status %d", path, r.Status)
	}

	now = r.Date
	if now.IsZero() {
		now = time.Now()
	}
	if r.Status != http.StatusOK || !json.Valid(r.Body) { // some servers answer each unknown path with their web page
		return now, nil
	}

	body := struct {
		Data any `json:"data"`
	}{data}
	if err := json.Unmarshal(r.Body, &body); err != nil {
		return time.Time{}, fmt.Errorf("%s: not an answer of Prometheus: %w", path, err)
	}
	return now, nil
}

// isTransient reports whether a status says that the server has the route, but cannot answer now.
func isTransient(status int) bool {
	switch status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests:
		return true
	case http.StatusNotImplemented:
		return false
	}
	return status >= http.StatusInternalServerError
}
