package alerts_test

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/alerts"
	"github.com/coordd/coordd/locksmith/internal/host/blockers"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
)

// blocks returns the reasons of all blockers of a configuration.
func blocks(t *testing.T, c config.Blockers) []string {
	c.Timeout = cmp.Or(c.Timeout, time.Minute)
	all := blockers.Blockers{Settings: &config.Config{Blockers: c}}
	return hosttest.Texts(all.Blocks(t.Context(), rules.All()))
}

// queryResult returns a response of Prometheus with alerts, each given as name=state.
func queryResult(named ...string) string {
	var list []string
	for _, a := range named {
		name, state, _ := strings.Cut(a, "=")
		list = append(list, fmt.Sprintf(`{"metric":{"__name__":"ALERTS","alertname":%q,"alertstate":%q,"severity":"page"},"value":[1577880000.1,"1"]}`, name, state))
	}
	return `{"status":"success","data":{"resultType":"vector","result":[` + strings.Join(list, ",") + `]}}`
}

// with adds a field to a response.
func with(answer, member string) string { return answer[:len(answer)-1] + "," + member + "}" }

func TestPrometheus(t *testing.T) {
	const failed = "prometheus: no answer, so it blocks: "
	for name, c := range map[string]struct {
		status       int
		answer       string
		ignore, only string
		want         []string
	}{
		"no alerts":                     {answer: queryResult()},
		"one alert fires":               {answer: queryResult("DiskFull=firing"), want: []string{`prometheus: alert "DiskFull" is firing`}},
		"no alert fires":                {answer: queryResult("DiskFull=pending", "Old=inactive")},
		"an unknown state":              {answer: queryResult("DiskFull=burning"), want: []string{`prometheus: alert "DiskFull" is firing`}},
		"many alerts, in order":         {answer: queryResult("B=firing", "A=firing", "B=firing"), want: []string{`prometheus: alert "A" is firing`, `prometheus: alert "B" is firing 2 times`}},
		"an alert without a name":       {answer: `{"status":"success","data":{"resultType":"vector","result":[{}]}}`, want: []string{`prometheus: alert "" is firing`}},
		"ignored alerts":                {answer: queryResult("Watchdog=firing", "InfoX=firing"), ignore: "Watchdog|Info.*"},
		"the alert that never ends":     {answer: queryResult("Watchdog=firing"), want: []string{`prometheus: alert "Watchdog" is firing; it is meant to fire always, so add it to the setting ignore`}},
		"part of a name is not ignored": {answer: queryResult("WatchdogDown=firing"), ignore: "Watchdog|x", want: []string{`prometheus: alert "WatchdogDown" is firing`}},
		"only matching alerts":          {answer: queryResult("Db=firing", "DbSlow=firing", "Web=firing"), only: "Db.*", want: []string{`prometheus: alert "Db" is firing`, `prometheus: alert "DbSlow" is firing`}},
		"a matching alert is ignored":   {answer: queryResult("Db=firing", "DbSlow=firing"), only: "Db.*", ignore: "DbSlow", want: []string{`prometheus: alert "Db" is firing`}},

		"an error of Prometheus":  {status: 503, answer: `{"status":"error","errorType":"unavailable","error":"not\nready"}`, want: []string{failed + "status 503: not ready"}},
		"an error of a proxy":     {status: 502, answer: "Bad Gateway", want: []string{failed + "status 502"}},
		"a login page":            {answer: "<!DOCTYPE html><html>log in</html>", want: []string{failed + "not an answer of Prometheus: invalid character '<' looking for beginning of value"}},
		"other JSON":              {answer: "{}", want: []string{failed + "not an answer of Prometheus: it has no list of alerts"}},
		"null":                    {answer: `{"status":"success","data":{"resultType":"vector","result":null}}`, want: []string{failed + "not an answer of Prometheus: it has no list of alerts"}},
		"another list":            {answer: `{"status":"success","data":{"alerts":[]}}`, want: []string{failed + "not an answer of Prometheus: it has no list of alerts"}},
		"not a vector":            {answer: `{"status":"success","data":{"resultType":"scalar","result":[]}}`, want: []string{failed + "not an answer of Prometheus: it has no list of alerts"}},
		"not Prometheus":          {status: 404, answer: "404 page not found", want: []string{failed + "status 404: this URL does not answer Prometheus queries"}},
		"all stores answered":     {answer: with(queryResult(), `"isPartial":false,"warnings":[],"infos":["x"]`)},
		"a store does not answer": {answer: with(queryResult(), `"warnings":["no answer of store-2"]`), want: []string{failed + "the answer may be incomplete: no answer of store-2"}},
		"a partial response": {answer: with(queryResult("DiskFull=firing"), `"isPartial":true`),
			want: []string{`prometheus: alert "DiskFull" is firing`, failed + "the answer is partial"}},
		"a truncated response": {answer: queryResult("DiskFull=firing")[:40], want: []string{failed + "not an answer of Prometheus: unexpected end of JSON input"}},
		"too long":             {answer: strings.Repeat(" ", alerts.MaxAlerts+1), want: []string{failed + "fetch: the answer is too long: more than 33554432 bytes"}},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/prefix/api/v1/query" {
					http.NotFound(w, r)
					return
				}
				if r.Method != http.MethodGet || r.FormValue("query") != `ALERTS{alertstate="firing"}` || r.FormValue("dedup") != "true" {
					t.Errorf("the request is %s %s", r.Method, r.URL)
				}
				if c.status != 0 {
					w.WriteHeader(c.status)
				}
				fmt.Fprint(w, c.answer)
			}))
			t.Cleanup(server.Close)
			got := blocks(t, config.Blockers{Prometheus: config.Prometheus{URL: server.URL + "/prefix/?dedup=true", Ignore: c.ignore, Only: c.only}})
			hosttest.Expect(t, got, c.want...)
		})
	}
}

// TestPrometheusProtected: the server requires a token, hangs, or does not exist.
func TestPrometheusProtected(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasPrefix(r.URL.Path, "/hang"):
			<-r.Context().Done()
		case r.Header.Get("Authorization") == "Bearer s3cret":
			fmt.Fprint(w, queryResult())
		default:
			http.Redirect(w, r, "https://login.example.com/", http.StatusFound)
		}
	}))
	t.Cleanup(server.Close)
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("s3cret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	ask := func(p config.Prometheus, timeout time.Duration) []string {
		return blocks(t, config.Blockers{Prometheus: p, Timeout: timeout})
	}
	hosttest.Expect(t, ask(config.Prometheus{URL: server.URL, TokenFile: token}, 0))
	hosttest.Expect(t, ask(config.Prometheus{URL: server.URL}, 0), "prometheus: no answer, so it blocks: status 302")
	for text, got := range map[string][]string{
		"no such file":          ask(config.Prometheus{URL: server.URL, TokenFile: token + "x"}, 0),
		"timed out after 100ms": ask(config.Prometheus{URL: server.URL + "/hang"}, 100*time.Millisecond),
		"refused":               ask(config.Prometheus{URL: "http://127.0.0.1:1"}, 0),
	} {
		if len(got) != 1 || !strings.Contains(got[0], "so it blocks") || !strings.Contains(got[0], text) {
			t.Errorf("the reasons are %q, want one with %q", got, text)
		}
	}
}
