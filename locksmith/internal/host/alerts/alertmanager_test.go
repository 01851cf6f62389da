package alerts_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/alerts"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
	"github.com/coordd/coordd/locksmith/slots"
)

func TestAlertmanager(t *testing.T) {
	url, post := alerts.StartAlertmanager(t, alerts.AlertmanagerSettings)
	await := func(c config.Prometheus, want string) {
		t.Helper()
		for end := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
			got := strings.Join(blocks(t, config.Blockers{Alertmanager: c}), "; ")
			if got = strings.ReplaceAll(got, "alertmanager: ", ""); got == want {
				return
			}
			if time.Now().After(end) {
				t.Fatalf("the reasons are %q, want %q", got, want)
			}
		}
	}
	all := config.Prometheus{URL: url}
	await(all, "")
	post("alerts", `[{"labels":{"alertname":"DiskFull","host":"a"}}, {"labels":{"alertname":"DiskFull","host":"b"}}, {"labels":{"alertname":"HostDown"}},
		{"labels":{"alertname":"Resolved"}, "startsAt":"2020-01-01T00:00:00Z", "endsAt":"2020-01-02T00:00:00Z"}]`)
	await(all, `alert "DiskFull" is firing 2 times; alert "HostDown" is firing`)
	await(config.Prometheus{URL: url, Ignore: "Disk.*"}, `alert "HostDown" is firing`)
	await(config.Prometheus{URL: url + "?filter=host=a&active=false", Only: "Disk.*"}, `alert "DiskFull" is firing`)

	silence := func(name string) {
		post("silences", fmt.Sprintf(`{"matchers":[{"name":"alertname","value":%q,"isRegex":false}], "createdBy":"a test", "comment":"known",
			"startsAt":"2020-01-01T00:00:00Z", "endsAt":%q}`, name, time.Now().Add(time.Hour).Format(time.RFC3339)))
	}
	silence("DiskFull")
	await(all, `alert "HostDown" is firing`)
	post("alerts", `[{"labels":{"alertname":"RackDown"}}]`)
	await(all, `alert "RackDown" is firing`)
	silence("RackDown")
	await(all, "")
	await(config.Prometheus{URL: url + "/other"}, "no answer, so it blocks: status 404: this URL is not that of an Alertmanager")
}

// TestAlertmanagerStrangeAnswers: nothing but an empty list looks like a system without alerts.
func TestAlertmanagerStrangeAnswers(t *testing.T) {
	for _, answer := range []string{"", "null", "{}", "<html>log in</html>", `[{"labels":`, queryResult()} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, answer) }))
		got := blocks(t, config.Blockers{Alertmanager: config.Prometheus{URL: server.URL}})
		server.Close()
		hosttest.Expect(t, got, "alertmanager: no answer, so it blocks: not an answer of Alertmanager: it is no list of alerts")
	}
}

// TestBlockerSeesThroughSilencesOfAgents: the machine that asks has no silence settings.
func TestBlockerSeesThroughSilencesOfAgents(t *testing.T) {
	url, post := alerts.StartAlertmanager(t, alerts.AlertmanagerSettings)
	ask := func() []string {
		return blocks(t, config.Blockers{Alertmanager: config.Prometheus{URL: url + "?filter=site=a", Ignore: "RackDown"}})
	}
	down := func(self slots.Request, name string) {
		post("alerts", fmt.Sprintf(`[{"labels":{"alertname":%q,"instance":%q,"site":"a"}}]`, name, self.Hostname))
		testenv.Must(t, alerts.Silencing(url).Silence(t.Context(), self, "a test"))
	}
	const hostDown, diskFull = `alertmanager: alert "HostDown" is firing`, `alertmanager: alert "DiskFull" is firing`
	down(alerts.Web1, "HostDown")
	hosttest.Expect(t, ask(), hostDown)
	down(slots.Request{ID: "other", Hostname: alerts.Web1.Hostname}, "DiskFull") // two agents have silenced both alerts
	hosttest.Expect(t, ask(), diskFull, hostDown)

	post("silences", fmt.Sprintf(`{"matchers":[{"name":"alertname","value":"DiskFull","isRegex":false}], "createdBy":"locksmith", "comment":"known",
		"startsAt":"2020-01-01T00:00:00Z", "endsAt":%q}`, time.Now().Add(time.Hour).Format(time.RFC3339)))
	hosttest.Expect(t, ask(), hostDown)
	for i := range alerts.MaxLookups {
		down(slots.Request{ID: "id", Hostname: fmt.Sprint("db", i)}, "HostDown")
	}
	hosttest.Expect(t, ask(), fmt.Sprintf("%s %d times", hostDown, alerts.MaxLookups+1))

	post("alerts", `[{"labels":{"alertname":"RackDown"}}]`)
	alerts.Until(t, "the inhibition exempts the silenced alerts", func() bool { return len(ask()) == 0 })
}

// TestBlockerWithUnreadableSilence: only a silence that is known to be a person's exempts an alert.
func TestBlockerWithUnreadableSilence(t *testing.T) {
	for status, want := range map[int]string{
		http.StatusNotFound:  `alertmanager: alert "A" is firing`,
		http.StatusForbidden: "alertmanager: no answer, so it blocks: read the silences: status 403",
		http.StatusOK:        "alertmanager: no answer, so it blocks: read the silences: not an answer of Alertmanager: it is no silence",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/api/v2/alerts" {
				fmt.Fprint(w, `[{"labels":{"alertname":"A"},"status":{"silencedBy":["1"]}}]`)
				return
			}
			w.WriteHeader(status)
			fmt.Fprint(w, "{}")
		}))
		hosttest.Expect(t, blocks(t, config.Blockers{Alertmanager: config.Prometheus{URL: server.URL}}), want)
		hosttest.Expect(t, blocks(t, config.Blockers{Alertmanager: config.Prometheus{URL: server.URL, Ignore: "A"}}))
		server.Close()
	}
}
