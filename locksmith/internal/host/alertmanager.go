package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
)

// askAlertmanager blocks while alerts fire that are neither silenced nor inhibited.
func (h *Host) askAlertmanager(ctx context.Context) (why []string, err error) {
	c := &h.Settings.Blockers.Alertmanager
	status, body, err := getAlerts(ctx, c, "api/v2/alerts", url.Values{
		"active": {"true"}, "unprocessed": {"true"}, "silenced": {"false"}, "inhibited": {"false"},
	})
	if err != nil {
		return nil, err
	}
	names, err := readActiveAlerts(status, body)
	return describeAlerts(c, names), err
}

// readActiveAlerts returns the names of the alerts in a response, and an error unless it is one of Alertmanager.
func readActiveAlerts(status int, text []byte) (names []string, err error) {
	var alerts *[]struct {
		Labels map[string]string `json:"labels"`
	}
	switch err := json.Unmarshal(text, &alerts); {
	case status == http.StatusNotFound:
		return nil, fmt.Errorf("status %d: this URL is not that of an Alertmanager", status)
	case status != http.StatusOK:
		return nil, fmt.Errorf("status %d", status)
	case err != nil, alerts == nil:
		return nil, errors.New("not an answer of Alertmanager: it is no list of alerts")
	}
	for _, a := range *alerts {
		names = append(names, a.Labels["alertname"])
	}
	return names, nil
}
