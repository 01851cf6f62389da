package alerts

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/recipes/input"
)

// maxAlerts limits a response of Prometheus, in bytes: tens of thousands of alerts with their annotations.
const maxAlerts = 32 << 20

// firing selects the firing alerts as series. Only so does a server report those that it gets from others, as VictoriaMetrics
// does from vmalert.
const firing = `ALERTS{alertstate="firing"}`

// AskPrometheus returns one reason against a reboot for each name of a firing alert. It does not know the silences of Alertmanager.
func AskPrometheus(ctx context.Context, c *config.Prometheus) (why []string, err error) {
	names, err := alertsInSeries(ctx, c)
	if err != nil {
		return describeAlerts(c, names), err
	}

	ofRules, err := alertsOfRules(ctx, c)
	if err != nil {
		return describeAlerts(c, names), err
	}

	// Most alerts are in both lists, and the rules have the newer state.
	isOfRule := map[string]bool{}
	for _, name := range ofRules {
		isOfRule[name] = true
	}
	names = slices.DeleteFunc(names, func(name string) bool { return isOfRule[name] })
	if why := describeAlerts(c, append(names, ofRules...)); len(why) > 0 {
		return why, nil
	}

	// This comes last, so that it also notices a start between the requests.
	return nil, checkStart(ctx, c)
}

// alertsInSeries returns the name of each firing alert in the series ALERTS. With an error, it may return some of them.
func alertsInSeries(ctx context.Context, c *config.Prometheus) (names []string, err error) {
	status, body, err := fetch.Get(ctx, alertsRequest(c, "api/v1/query", url.Values{"query": {firing}}))
	if err != nil {
		return nil, err
	}

	alerts, err := readAlerts(status, body)
	for _, a := range alerts {
		if isFiring(a.Labels["alertstate"]) {
			names = append(names, a.Labels["alertname"])
		}
	}
	return names, err
}

// isFiring reports whether an alert in a state blocks. Unknown states do.
func isFiring(state string) bool { return state != "pending" && state != "inactive" }

// alertsRequest returns the request for a path below the URL of the server.
func alertsRequest(c *config.Prometheus, path string, parameters url.Values) fetch.Request {
	return fetch.Request{URL: below(c.URL, path, parameters), CAFile: c.CAFile, TokenFile: c.TokenFile, MaxBody: maxAlerts}
}

// below returns the URL of a path on a server. The parameters replace those of the server's URL that have their names.
func below(serverURL, path string, parameters url.Values) string {
	server, _ := url.Parse(serverURL) // Validate has checked it
	u := server.JoinPath(path)
	query := u.Query()
	maps.Copy(query, parameters)
	u.RawQuery = query.Encode()
	return u.String()
}

// ownAlerts are those of docs/prometheus-rules.yaml. Slots, pauses and the policy act on their causes already, and many end only
// with a reboot or restart. The alerts about locks, jobs and services are here too: one failed job must not stop the reboots of a
// fleet, and the rule for standbys protects services. They are known by name, because operators have copies of the rules.
var ownAlerts = []string{
	"RebootFailed", "RebootMachineMissing", "RebootsPaused", "RebootSlotHeldForLong", "RebootQueueStands",
	"RebootOverdue", "RebootTriggerFails", "RebootRefused", "RebootAgentCutOff",
	"RebootRolloutFailed", "RebootMachineUnhealthy", "RebootMachineLost", "RebootBlockedByService", "RebootUpdatesOverdue",
	"CoorddJobFailed", "CoorddJobOverdue", "CoorddJobsNotChecked", "CoorddServiceWithoutLeader",
	"CoorddServiceCleanupFailed", "CoorddLockStuck", "CoorddShardsUnowned",
}

// isExempt reports whether an alert is one of ours that the setting only does not spell out.
func isExempt(c *config.Prometheus, name string) bool {
	return slices.Contains(ownAlerts, name) && !strings.Contains(strings.ToLower(c.Only), strings.ToLower(name))
}

// alertFilter returns a function that reports whether the settings let alerts of a name block.
func alertFilter(c *config.Prometheus) func(name string) bool {
	ignore, _ := input.Pattern(c.Ignore) // Validate has checked both
	only, _ := input.WidePattern(cmp.Or(c.Only, ".*"))
	return func(name string) bool {
		isIgnored := c.Ignore != "" && ignore.MatchString(name)
		return !isIgnored && !isExempt(c, name) && only.MatchString(name)
	}
}

// watchdogAlert is the usual name of the alert that proves, by never ending, that alerting works.
const watchdogAlert = "Watchdog"

// describeAlerts returns one reason for each name of a firing alert that the settings do not leave out.
func describeAlerts(c *config.Prometheus, names []string) (why []string) {
	canBlock := alertFilter(c)
	count := map[string]int{}
	for _, name := range names {
		if canBlock(name) {
			count[name]++
		}
	}
	for _, name := range slices.Sorted(maps.Keys(count)) {
		text := fmt.Sprintf("alert %q is firing", name)
		if n := count[name]; n > 1 {
			text += fmt.Sprintf(" %d times", n)
		}
		if name == watchdogAlert {
			text += "; it is meant to fire always, so add it to the setting ignore"
		}
		why = append(why, text)
	}
	return why
}

type alert struct {
	Labels map[string]string `json:"metric"`
}

// readAlerts returns the alerts in a response, and an error unless it is a complete response of Prometheus. Neither the
// login page of a proxy nor a partial result may look like a system without alerts.
func readAlerts(status int, text []byte) ([]alert, error) {
	var body struct {
		Status    string   `json:"status"`
		Error     string   `json:"error"`
		Warnings  []string `json:"warnings"`
		IsPartial bool     `json:"isPartial"` // VictoriaMetrics
		Data      struct {
			ResultType string   `json:"resultType"`
			Result     *[]alert `json:"result"`
		} `json:"data"`
	}
	err := json.Unmarshal(text, &body)
	switch {
	case err == nil && body.Status == "error":
		return nil, fmt.Errorf("status %d: %s", status, body.Error)
	case status == http.StatusNotFound:
		return nil, fmt.Errorf("status %d: this URL does not answer Prometheus queries", status)
	case status != http.StatusOK:
		return nil, fmt.Errorf("status %d", status)
	case err != nil:
		return nil, fmt.Errorf("not an answer of Prometheus: %w", err)
	case body.Status != "success" || body.Data.ResultType != "vector" || body.Data.Result == nil:
		return nil, errors.New("not an answer of Prometheus: it has no list of alerts")
	case len(body.Warnings) > 0:
		return *body.Data.Result, fmt.Errorf("the answer may be incomplete: %s", strings.Join(body.Warnings, "; "))
	case body.IsPartial:
		return *body.Data.Result, errors.New("the answer is partial")
	}
	return *body.Data.Result, nil
}
