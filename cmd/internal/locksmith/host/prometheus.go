package host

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

	"github.com/coordd/coordd/cmd/internal/locksmith/config"
	"github.com/coordd/coordd/locksmith/fetch"
)

// maxAlerts limits the response of Prometheus, in bytes: about ten thousand alerts.
const maxAlerts = 8 << 20

// firing selects the firing alerts as series. /api/v1/alerts only lists alerts of the server's own rules. It is empty
// on a server that gets its alerts from others, such as VictoriaMetrics from vmalert.
const firing = `ALERTS{alertstate="firing"}`

// askPrometheus blocks while alerts fire. It does not know the silences of Alertmanager: an alert that must not forbid reboots has
// to be ignored by name.
func (h *Host) askPrometheus(ctx context.Context) (why []string, err error) {
	p := &h.Settings.Blockers.Prometheus
	server, _ := url.Parse(p.URL) // Validate has checked these three
	ignore, _ := config.CompileAnchored(p.Ignore)
	only, _ := config.CompileAnchored(cmp.Or(p.Only, ".*"))
	query := server.JoinPath("api/v1/query")
	parameters := query.Query()
	parameters.Set("query", firing)
	query.RawQuery = parameters.Encode()
	status, body, err := fetch.Get(ctx, fetch.Request{URL: query.String(), CAFile: p.CAFile, TokenFile: p.TokenFile, MaxBody: maxAlerts})
	if err != nil {
		return nil, err
	}
	alerts, err := readAlerts(status, body)
	count := map[string]int{}
	for _, a := range alerts {
		name, state := a.Labels["alertname"], a.Labels["alertstate"]
		fires := state != "pending" && state != "inactive" // unknown states count too
		if isIgnored := p.Ignore != "" && ignore.MatchString(name); fires && !isIgnored && only.MatchString(name) {
			count[name]++
		}
	}
	for _, name := range slices.Sorted(maps.Keys(count)) {
		text := fmt.Sprintf("alert %q is firing", name)
		if n := count[name]; n > 1 {
			text += fmt.Sprintf(" %d times", n)
		}
		why = append(why, text)
	}
	return why, err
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
