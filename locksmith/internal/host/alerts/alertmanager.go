package alerts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/line"
)

const (
	// maxSilences limits the list of silences, in bytes: about fifty thousand. It has the expired ones of several days too.
	maxSilences = 32 << 20
	// maxLookups is how many silences are read one by one. For more, the whole list is read.
	maxLookups = 8
	// maxReason limits a message of the server, and the reason in the comment of a silence, in bytes.
	maxReason = 500
)

// AskAlertmanager is [AskPrometheus] for the alerts that are neither inhibited nor silenced by a person. The silence of an agent
// only keeps a machine from paging. The machine is down all the same.
func AskAlertmanager(ctx context.Context, c *config.Prometheus) (why []string, err error) {
	server := alertmanager{url: c.URL, tokenFile: c.TokenFile, caFile: c.CAFile}
	alerts, err := server.alerts(ctx, url.Values{"active": {"true"}, "unprocessed": {"true"}, "silenced": {"true"}, "inhibited": {"false"}})
	if err != nil {
		return nil, err
	}
	canBlock := alertFilter(c)
	alerts = slices.DeleteFunc(alerts, func(a managedAlert) bool { return !canBlock(a.Labels["alertname"]) })
	ids := map[string]bool{}
	for _, a := range alerts {
		for _, id := range a.Status.SilencedBy {
			ids[id] = true
		}
	}
	silences, err := server.silencesWith(ctx, slices.Collect(maps.Keys(ids)))
	if err != nil {
		return nil, fmt.Errorf("read the silences: %w", err)
	}
	byPerson := map[string]bool{}
	for _, s := range silences {
		byPerson[s.ID] = !s.isOfAgent()
	}
	var names []string
	for _, a := range alerts {
		if !slices.ContainsFunc(a.Status.SilencedBy, func(id string) bool { return byPerson[id] }) {
			names = append(names, a.Labels["alertname"])
		}
	}
	return describeAlerts(c, names), nil
}

// alertmanager is a client of Alertmanager's API v2.
type alertmanager struct{ url, tokenFile, caFile string }

// managedAlert is an alert as Alertmanager reports it.
type managedAlert struct {
	Labels map[string]string `json:"labels"`
	Status struct {
		SilencedBy []string `json:"silencedBy"` // IDs of all active silences that match
	} `json:"status"`
}

// silence is a silence as Alertmanager reports and accepts it.
type silence struct {
	ID        string          `json:"id,omitempty"` // empty: a new one
	Matchers  config.Matchers `json:"matchers"`
	StartsAt  time.Time       `json:"startsAt"`
	EndsAt    time.Time       `json:"endsAt"`
	CreatedBy string          `json:"createdBy"`
	Comment   string          `json:"comment"`
	Status    struct {
		State silenceState `json:"state"`
	} `json:"status,omitzero"`
}

type silenceState string

const (
	silenceActive  silenceState = "active"
	silenceExpired silenceState = "expired"
)

var errNotFound = errors.New("status 404: this URL is not that of an Alertmanager")

// call sends one request. Every status but 200 and 202 is an error: Grafana answers 202 when it has stored a silence.
func (a alertmanager) call(ctx context.Context, method, path string, parameters url.Values, body []byte, maxBody int64) (fetch.Response, error) {
	request := fetch.Request{URL: below(a.url, "api/v2/"+path, parameters), CAFile: a.caFile, TokenFile: a.tokenFile, MaxBody: maxBody}
	r, err := fetch.Do(ctx, method, request, body)
	var message string
	switch {
	case err != nil, r.Status == http.StatusOK, r.Status == http.StatusAccepted:
		return r, err
	case r.Status == http.StatusNotFound:
		return r, errNotFound
	case json.Unmarshal(r.Body, &message) == nil && message != "": // Alertmanager's own errors are JSON strings
		return r, fmt.Errorf("status %d: %s", r.Status, line.Of(message, maxReason))
	}
	return r, fmt.Errorf("status %d", r.Status)
}

// alerts returns the alerts that the parameters select.
func (a alertmanager) alerts(ctx context.Context, parameters url.Values) (all []managedAlert, err error) {
	r, err := a.call(ctx, http.MethodGet, "alerts", parameters, nil, maxAlerts)
	if err != nil {
		return nil, err
	}
	if json.Unmarshal(r.Body, &all) != nil || all == nil {
		return nil, errors.New("not an answer of Alertmanager: it is no list of alerts")
	}
	return all, nil
}

// silences returns all silences, and the time on the server's clock. That is this machine's if the server does not tell it.
func (a alertmanager) silences(ctx context.Context) (all []silence, now time.Time, err error) {
	r, err := a.call(ctx, http.MethodGet, "silences", url.Values{"filter": nil}, nil, maxSilences) // a filter in the URL is meant for alerts
	if err != nil {
		return nil, now, err
	}
	if json.Unmarshal(r.Body, &all) != nil || all == nil {
		return nil, now, errors.New("not an answer of Alertmanager: it is no list of silences")
	}
	if r.Date.IsZero() {
		return all, time.Now().Truncate(time.Second), nil
	}
	return all, r.Date, nil
}

// silencesWith returns the silences with some IDs, as far as they exist, and maybe others.
func (a alertmanager) silencesWith(ctx context.Context, ids []string) (found []silence, err error) {
	if len(ids) > maxLookups {
		found, _, err = a.silences(ctx)
		return found, err
	}
	for _, id := range ids {
		r, err := a.call(ctx, http.MethodGet, "silence/"+url.PathEscape(id), nil, nil, maxSilences)
		if errors.Is(err, errNotFound) { // another member of a cluster may not have it yet
			continue
		}
		if err != nil {
			return nil, err
		}
		var s silence
		if json.Unmarshal(r.Body, &s) != nil || s.ID != id {
			return nil, errors.New("not an answer of Alertmanager: it is no silence")
		}
		found = append(found, s)
	}
	return found, nil
}

// put creates a silence, or changes the one with its ID. If that has just expired, Alertmanager creates a new one.
func (a alertmanager) put(ctx context.Context, s silence) error {
	s.Status.State = "" // only the server sets it
	body, err := json.Marshal(s)
	if err != nil {
		return err
	}
	r, err := a.call(ctx, http.MethodPost, "silences", nil, body, maxSilences)
	if err != nil {
		return err
	}
	var answer struct {
		ID string `json:"silenceID"`
	}
	if json.Unmarshal(r.Body, &answer) != nil || answer.ID == "" {
		return errors.New("not an answer of Alertmanager: it has no ID of a silence")
	}
	return nil
}

// expire ends a silence now.
func (a alertmanager) expire(ctx context.Context, id string) error {
	_, err := a.call(ctx, http.MethodDelete, "silence/"+url.PathEscape(id), nil, nil, maxSilences)
	return err
}
