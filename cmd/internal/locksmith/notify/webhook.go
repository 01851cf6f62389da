package notify

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/config"
	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/setting"
)

const (
	sendTimeout   = 10 * time.Second
	maxTokenBytes = 16 << 10
)

// Test returns an event that only shows that the webhook works.
func Test(group, machine string, now time.Time) *Event {
	return &Event{ID: digest(rand.Text()), Kind: test, Time: now.UTC(), Group: group, Summary: "the webhook of " + machine + " works"}
}

// Send posts an event once. It reads the files of the settings each time, and follows no redirect. Its errors have
// nothing of the URL but its port, and nothing of the answer: that may repeat the request.
func Send(ctx context.Context, c *config.Notify, e *Event) error {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	request, err := newRequest(ctx, c, e)
	if err != nil {
		return err
	}
	transport, err := newTransport(c)
	if err != nil {
		return err
	}
	response, err := transport.RoundTrip(request) // a client would add the URL to errors
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the webhook does not answer within %v", sendTimeout)
	case err != nil && strings.Contains(err.Error(), "malformed"): // the text quotes the answer
		return errors.New("the webhook does not answer in HTTP")
	case err != nil: // some services have the secret in the host name
		return fmt.Errorf("cannot reach the webhook: %s", line.Of(strings.ReplaceAll(err.Error(), request.URL.Hostname(), "HOST"), maxWhy))
	}
	defer response.Body.Close()
	return checkStatus(response.StatusCode)
}

func newRequest(ctx context.Context, c *config.Notify, e *Event) (*http.Request, error) {
	u, err := c.ReadURL()
	if err != nil {
		return nil, err
	}
	header, body := encode(c.Format, e)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, u.String(), bytes.NewReader(body))
	if err != nil { // it would quote the URL
		return nil, errors.New("the URL of the webhook cannot be used")
	}
	request.Header = header
	header.Set("User-Agent", "locksmithd")
	if password, _ := u.User.Password(); u.User != nil {
		request.SetBasicAuth(u.User.Username(), password)
	}
	if c.TokenFile == "" {
		return request, nil
	}
	content, _, err := fetch.File(c.TokenFile, maxTokenBytes)
	if err != nil {
		return nil, fmt.Errorf("notify.token_file: %w", err)
	}
	token, err := setting.Clean(string(content))
	if err != nil {
		return nil, fmt.Errorf("notify.token_file: %w", err)
	}
	header.Set("Authorization", "Bearer "+token)
	return request, nil
}

func newTransport(c *config.Notify) (*http.Transport, error) {
	roots, err := fetch.ReadCAs(c.CAFile)
	if err != nil {
		return nil, fmt.Errorf("notify.ca_file: %w", err)
	}
	transport := &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
	}
	if c.Proxy != "" {
		transport.Proxy = func(*http.Request) (*url.URL, error) { return fetch.ParseURL(c.Proxy) }
	}
	return transport, nil
}

func checkStatus(status int) error {
	advice := ""
	switch {
	case status >= http.StatusOK && status < http.StatusMultipleChoices:
		return nil
	case status == http.StatusBadRequest, status == http.StatusUnsupportedMediaType:
		advice = ": check notify.format"
	case status < http.StatusBadRequest:
		advice = ": use the URL to which it redirects"
	case status < http.StatusInternalServerError && status != http.StatusTooManyRequests:
		advice = ": check the URL and its credentials"
	}
	return fmt.Errorf("the webhook answers %d %s%s", status, http.StatusText(status), advice)
}
