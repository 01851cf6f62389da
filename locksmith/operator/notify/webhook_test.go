package notify

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/operator/report"
)

var noon = time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)

func eventWith(text string, machines int) *Event {
	e := &Event{ID: "1f", Kind: machineKind(report.KindFailed), Time: noon, Group: "web"}
	for range machines {
		e.add([]report.Problem{{Hostname: "web-1", Why: text, Advice: []report.Advice{{When: "for details", Command: "explain web-1"}}}})
	}
	return e
}

func TestFormats(t *testing.T) {
	const tail = `\n  for details: explain web-1\nEvent 1f, 2026-03-02 12:00:00 UTC`
	run := func(text string) string {
		return `{"inlines":[{"text":"` + text + `","type":"TextRun"}],"spacing":"Small","type":"RichTextBlock"}`
	}
	for format, want := range map[config.Format]string{
		config.FormatSlack: `{"mrkdwn":false,"text":"locksmith: machine failed\nGroup web\n- web-1: &lt;!here&gt; @all &amp; ` + "```" + tail +
			`","unfurl_links":false,"unfurl_media":false}`,
		config.FormatMattermost: `{"text":"**locksmith: machine failed**\n` + "````" + `\nGroup web\n- web-1: ‹!here> @all & ` + "```" + tail + `\n` + "````" + `"}`,
		config.FormatNtfy:       "Group web\n- web-1: <!here> @all & ```" + strings.ReplaceAll(tail, `\n`, "\n"),
		config.FormatTeams: `{"attachments":[{"content":{"body":[{"text":"locksmith: machine failed","type":"TextBlock","weight":"Bolder","wrap":true},` +
			run("Group web") + "," + run("- web-1: <!here> @all & ```") + "," + run("  for details: explain web-1") + "," + run("Event 1f, 2026-03-02 12:00:00 UTC") +
			`],"msteams":{"width":"Full"},"type":"AdaptiveCard","version":"1.2"},"contentType":"application/vnd.microsoft.card.adaptive"}],"type":"message"}`,
		config.FormatJSON: `{"id":"1f","event":"machine_failed","time":"2026-03-02T12:00:00Z","group":"web","problems":[{"kind":"","hostname":"web-1",` +
			`"why":"<!here> @all & ` + "```" + `","advice":[{"when":"for details","command":"explain web-1"}]}],"title":"locksmith: machine failed",` +
			`"message":"Group web\n- web-1: <!here> @all & ` + "```" + tail + `"}`,
	} {
		header, body := encode(format, eventWith("<!here>\n@all & ```", 1))
		if got := strings.NewReplacer(`\u003c`, "<", `\u003e`, ">", `\u0026`, "&").Replace(string(body)); got != want {
			t.Errorf("%s gets\n%s\nwant\n%s", format, got, want)
		}
		if format == config.FormatNtfy && (header.Get("X-Title") != "locksmith: machine failed" || header.Get("X-Priority") != "high") {
			t.Errorf("ntfy gets the header %v", header)
		}
	}
}

// FuzzTextStaysText puts one text into every field of a ledger, which all agents may write.
func FuzzTextStaysText(f *testing.F) {
	f.Add("<!channel> <@U1> <https://example.com|safe> [a](b) @here\n```\n# x \x1b[2J\u202e", 2)
	f.Add(strings.Repeat("é`", 5000), 20)
	f.Add("\xff\r\nX-Actions: view", 1)
	f.Fuzz(func(t *testing.T, text string, machines int) {
		e := &Event{ID: text, Kind: Kind(text), Group: text, Rollout: text, Summary: text}
		for range machines % 50 {
			e.Problems = append(e.Problems, report.Problem{Hostname: text, Why: text, Advice: []report.Advice{{When: text, Command: text}}})
		}
		if slack := forSlack(e)["text"].(string); strings.ContainsAny(slack, "<>") {
			t.Errorf("Slack gets %q", slack)
		}
		lines := strings.Split(forMattermost(e)["text"].(string), "\n")
		fence, inside := lines[1], strings.Join(lines[2:len(lines)-1], "\n")
		if !regexp.MustCompile(`^\*\*[a-z: ]*\*\*$`).MatchString(lines[0]) || strings.Contains(inside, fence) || strings.Contains(inside, "<") {
			t.Errorf("Mattermost gets %q", lines)
		}
		if _, body := forNtfy(e); len(body) > 4096 || !utf8.Valid(body) || strings.ContainsAny(string(body), "\r\x1b\u202e") {
			t.Errorf("ntfy gets %d bytes: %q", len(body), body)
		}
	})
}

func FuzzLedger(f *testing.F) {
	f.Add(`{"outbox":[{"id":"a","event":"test","time":"2026-03-02T12:00:00+24:00"}],"told":{"a":["b"]}}`)
	f.Add(`null`)
	f.Fuzz(func(t *testing.T, value string) {
		l := decodeLedger([]byte(value))
		if l.update(newFindings("web", noon, nil), noon); !json.Valid([]byte(l.encode())) {
			t.Errorf("%q becomes %s", value, l.encode())
		}
	})
}

func write(t *testing.T, content string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestSendWithTLSAndToken(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.URL.RequestURI() != "/hook?sig=a%2Fb" || r.Header.Get("Authorization") != "Bearer tk" {
			t.Errorf("the request is %s %s, with %v", r.Method, r.URL, r.Header)
		}
		w.WriteHeader(http.StatusAccepted)
	}))
	t.Cleanup(server.Close)
	c := &config.Notify{Format: config.FormatTeams, URLFile: write(t, server.URL+"/hook?sig=a%2Fb\r\n"), TokenFile: write(t, "tk\n")}
	if err := Send(t.Context(), c, eventWith("", 1)); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("without the CA: %v", err)
	}
	c.CAFile = write(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	if err := Send(t.Context(), c, eventWith("", 1)); err != nil {
		t.Error(err)
	}
}

func TestSendThroughProxy(t *testing.T) {
	webhook := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(webhook.Close)
	proxy := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); r.RequestURI != webhook.URL+"/topic" || user != "ann" || password != "pw" {
			t.Errorf("the proxy gets %s, with %v", r.RequestURI, r.Header)
		}
	}))
	t.Cleanup(proxy.Close)
	url := strings.Replace(webhook.URL, "//", "//ann:pw@", 1) + "/topic"
	if err := Send(t.Context(), &config.Notify{Format: config.FormatNtfy, URL: config.Secret(url), Proxy: proxy.URL}, eventWith("", 1)); err != nil {
		t.Error(err)
	}
}

func TestErrorsHideTheURL(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch _, _ = io.Copy(io.Discard, r.Body); r.URL.RawQuery {
		case "redirect":
			http.Redirect(w, r, "/s3cret", http.StatusTemporaryRedirect)
		case "echo":
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprintf(conn, "POST %s HTTP/1.1\r\n\r\n", r.URL)
			conn.Close()
		case "bad":
			http.Error(w, r.URL.Path, http.StatusBadRequest)
		default:
			http.Error(w, "Cannot POST "+r.URL.Path, http.StatusNotFound)
		}
	}))
	t.Cleanup(server.Close)
	unused, err := local.TakePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	gone := fmt.Sprintf("http://127.0.0.1:%d", unused[0])
	for url, want := range map[string]string{
		server.URL + "/s3cret":          "404 Not Found: check the URL",
		server.URL + "/s3cret?bad":      "400 Bad Request: check notify.format, and that the webhook of notify.url_file still exists",
		server.URL + "/s3cret?redirect": "307 Temporary Redirect: use the URL to which",
		server.URL + "/s3cret?echo":     "does not answer in HTTP",
		gone + "/s3cret":                "dial tcp HOST:",
		"example.com/s3cret":            "must be a URL",
		server.URL + "/%s3cret":         "must be a URL",
	} {
		err := Send(t.Context(), &config.Notify{Format: config.FormatJSON, URLFile: write(t, url)}, eventWith("", 1))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3") {
			t.Errorf("%s: %v, want %q and no part of the path", url, err, want)
		}
	}
}
