package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// runHere runs a command of locksmithd in this process, with one file of settings.
func runHere(t *testing.T, settings string, args ...string) (output string, err error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "settings.yaml")
	if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	cmd := newCommand(nil)
	cmd.SetArgs(append(args, "--config", file))
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	err = cmd.ExecuteContext(t.Context())
	return fmt.Sprint(out.String(), err), err
}

func TestTestNotification(t *testing.T) {
	webhook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.URL.Path != "/s3cret" || !strings.Contains(string(body), "the webhook of one works") {
			http.Error(w, r.URL.Path, http.StatusNotFound)
		}
	}))
	t.Cleanup(webhook.Close)
	for _, c := range []struct {
		command, notify, says string
		fails                 bool
	}{
		{"test-notification", `{format: slack, url: URL/s3cret}`, "The webhook has accepted event", false},
		{"test-notification", `{format: slack, url: URL/s3cret2}`, "404 Not Found", true},
		{"test-notification", `{format: slack, url_file: /nonexistent}`, "notify.url_file: open /nonexistent", true},
		{"test-notification", `{}`, "there is no webhook", true},
		{"config", `{format: ntfy, url: URL/s3cret}`, "url: (hidden)", false},
		{"config", `{format: ntfy, url_file: /nonexistent}`, "url_file: /nonexistent", false}, // it must not stop reboots
		{"config", `{url: URL/s3cret}`, "notify.format: it must be slack,", true},
		{"config", `{format: ntfy}`, "notify.url_file: it is empty", true},
		{"config", `{format: ntfy, url: example.com/s3cret}`, "notify.url: it must be a URL", true},
		{"config", `{format: ntfy, url_file: URL/s3cret}`, "a URL belongs into that file", true},
	} {
		got, err := runHere(t, "machine: {hostname: one}\nnotify: "+strings.ReplaceAll(c.notify, "URL", webhook.URL), c.command)
		if (err != nil) != c.fails || !strings.Contains(got, c.says) || strings.Contains(got, "s3cret") {
			t.Errorf("%s with %s says %q; want %q, and no part of the URL's path", c.command, c.notify, got, c.says)
		}
	}
}

// TestProcessRebootsWhileWebhookHangs: the webhook gets its message, and never answers.
func TestProcessRebootsWhileWebhookHangs(t *testing.T) {
	endpoint, group := newGroup(t)
	slot, err := group.Acquire(t.Context(), slots.Request{ID: "m0", TakenBy: slots.TakenByAgent})
	if err == nil {
		err = slot.Fail(t.Context(), "the drain cannot be undone", time.Now())
	}
	if err != nil {
		t.Fatal(err)
	}
	webhook := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); !strings.Contains(string(body), "m0: it has not rebooted, but the drain cannot be undone") {
			t.Errorf("the message is %q", body)
		}
		if err := slots.UnlessEnded(slot.Release(t.Context())); err != nil {
			t.Error(err)
		}
		<-r.Context().Done()
	}))
	t.Cleanup(webhook.Close)
	p := start(t, []string{"LOCKSMITHD_NOTIFY_URL=" + webhook.URL + "/s3cret"}, "--endpoint", endpoint, "--set=notify.format=ntfy")
	if p.exits(0, "msg=gone"); strings.Contains(p.stderr.String(), "s3cret") {
		t.Errorf("the log has the URL:\n%s", p.stderr)
	}
}
