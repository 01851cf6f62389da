package alerts_test

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/alerts"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
)

const (
	noAnswer    = "prometheus: no answer, so it blocks: "
	justStarted = noAnswer + "the server has just started, and "
)

// prometheusWith serves the routes of a server by its own clock, which is years from ours. Each route has a body or a status.
func prometheusWith(t *testing.T, now time.Time, routes map[string]any) config.Prometheus {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Date", now.Format(http.TimeFormat))
		switch answer := routes[r.URL.Path].(type) {
		case string:
			fmt.Fprint(w, answer)
		case int:
			w.WriteHeader(answer)
		default:
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(server.Close)
	return config.Prometheus{URL: server.URL, Ignore: "Ignored"}
}

func TestPrometheusAlertsOfRules(t *testing.T) {
	const alert = `{"status":"success","data":{"alerts":[{"labels":{"alertname":%q},"state":%q}]}}`
	for name, test := range map[string]struct {
		series string
		rules  any
		want   []string
	}{
		"only the rule knows":    {queryResult(), fmt.Sprintf(alert, "Db", "firing"), []string{`prometheus: alert "Db" is firing`}},
		"both know":              {queryResult("Db=firing"), fmt.Sprintf(alert, "Db", "firing"), []string{`prometheus: alert "Db" is firing`}},
		"each knows one":         {queryResult("A=firing"), fmt.Sprintf(alert, "B", "firing"), []string{`prometheus: alert "A" is firing`, `prometheus: alert "B" is firing`}},
		"pending":                {queryResult(), fmt.Sprintf(alert, "Db", "pending"), nil},
		"ignored":                {queryResult(), fmt.Sprintf(alert, "Ignored", "firing"), nil},
		"no rules":               {queryResult(), `{"status":"success","data":{"alerts":null}}`, nil},
		"no route":               {queryResult(), http.StatusNotFound, nil},
		"an unsupported path":    {queryResult(), http.StatusBadRequest, nil},
		"not implemented":        {queryResult(), http.StatusNotImplemented, nil},
		"a proxy for queries":    {queryResult(), http.StatusForbidden, nil},
		"a web page":             {queryResult(), "<!DOCTYPE html>", nil},
		"no route, but an alert": {queryResult("Db=firing"), http.StatusNotFound, []string{`prometheus: alert "Db" is firing`}},
		"the route fails":        {queryResult(), http.StatusServiceUnavailable, []string{noAnswer + "api/v1/alerts: status 503"}},
		"the server is too busy": {queryResult(), http.StatusTooManyRequests, []string{noAnswer + "api/v1/alerts: status 429"}},
	} {
		t.Run(name, func(t *testing.T) {
			server := prometheusWith(t, time.Now(), map[string]any{"/api/v1/query": test.series, "/api/v1/alerts": test.rules})
			hosttest.Expect(t, blocks(t, config.Blockers{Prometheus: server}), test.want...)
		})
	}
}

func TestPrometheusAfterItsStart(t *testing.T) {
	const (
		notEvaluated = justStarted + `has yet to evaluate the alert "Db" with new samples`
		pending      = justStarted + `the pending alert "Db" may have been firing before`
	)
	for name, test := range map[string]struct {
		uptime, interval time.Duration
		evaluatedAfter   time.Duration // the start; 0: never
		configuredAfter  time.Duration // the start
		alert, state     string
		want             []string
	}{
		"no scrape yet":                  {uptime: time.Minute, evaluatedAfter: time.Minute, want: []string{justStarted + "has yet to scrape its targets"}},
		"evaluated before the scrapes":   {uptime: 100 * time.Second, evaluatedAfter: 50 * time.Second, want: []string{notEvaluated}},
		"evaluated after them":           {uptime: 2 * time.Minute, evaluatedAfter: 110 * time.Second},
		"a long replay of the log":       {uptime: 11 * time.Minute, configuredAfter: 10 * time.Minute, evaluatedAfter: 11 * time.Minute, want: []string{justStarted + "has yet to scrape its targets"}},
		"a reload hours later":           {uptime: 3 * time.Hour, configuredAfter: 3 * time.Hour, evaluatedAfter: 3 * time.Hour},
		"a slow group":                   {uptime: 50 * time.Minute, interval: time.Hour, want: []string{notEvaluated}},
		"a slow group of ignored alerts": {uptime: 50 * time.Minute, interval: time.Hour, alert: "Ignored"},
		"pending again":                  {uptime: 8 * time.Minute, evaluatedAfter: 8 * time.Minute, state: "pending", want: []string{pending}},
		"pending again in a slow group":  {uptime: 2 * time.Hour, interval: time.Hour, evaluatedAfter: time.Hour, state: "pending", want: []string{pending}},
		"pending long after the start":   {uptime: 20 * time.Minute, evaluatedAfter: 20 * time.Minute, state: "pending"},
		"a rule that a reload has added": {uptime: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			start, evaluated := time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC), time.Time{}
			if test.evaluatedAfter > 0 {
				evaluated = start.Add(test.evaluatedAfter)
			}

			server := prometheusWith(t, start.Add(test.uptime), map[string]any{
				"/api/v1/query": queryResult(),
				"/api/v1/status/runtimeinfo": fmt.Sprintf(`{"status":"success","data":{"startTime":%q,"lastConfigTime":%q}}`,
					start.Format(time.RFC3339), start.Add(test.configuredAfter).Format(time.RFC3339)),
				"/api/v1/rules": fmt.Sprintf(`{"status":"success","data":{"groups":[{"interval":%v,"rules":[{"type":"alerting","name":%q,"state":%q,"lastEvaluation":%q}]}]}}`,
					cmp.Or(test.interval, time.Minute).Seconds(), cmp.Or(test.alert, "Db"), cmp.Or(test.state, "inactive"), evaluated.Format(time.RFC3339)),
			})
			hosttest.Expect(t, blocks(t, config.Blockers{Prometheus: server}), test.want...)
		})
	}
}

// TestRealPrometheus checks that no reboot gets through between the start of a server and the alert of its rule. It also checks
// that the server's answers have the fields that the blocker reads.
func TestRealPrometheus(t *testing.T) {
	server := config.Prometheus{URL: startPrometheus(t, `groups: [{name: db, interval: 3s, rules: [
		{alert: Db, expr: vector(1)}, {alert: Slow, expr: vector(1), for: 5m}]}]`)}

	want := []string{`prometheus: alert "Db" is firing`}
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(50 * time.Millisecond) {
		got := blocks(t, config.Blockers{Prometheus: server})
		if slices.Equal(got, want) {
			break
		}
		if len(got) == 0 || time.Now().After(deadline) {
			t.Fatalf("the reasons are %q, want no answer and then %q", got, want)
		}
	}

	alerts.ExpectFieldsOfRules(t, server)
}

// startPrometheus starts a server with a file of rules, and returns its URL without waiting for it.
func startPrometheus(t *testing.T, rules string) string {
	program, dir := testenv.NeedProgram(t, "prometheus"), t.TempDir()
	testenv.Must(t, os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(rules), 0o600))
	testenv.Must(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte("rule_files: [rules.yml]"), 0o600))

	ports, err := local.TakePorts(1)
	testenv.Must(t, err)
	address := fmt.Sprint("127.0.0.1:", ports[0])

	server := exec.CommandContext(t.Context(), program, "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+address)
	server.Dir = dir
	testenv.Must(t, server.Start())
	t.Cleanup(func() { _ = server.Wait() }) // the end of the context has killed it
	return "http://" + address
}
