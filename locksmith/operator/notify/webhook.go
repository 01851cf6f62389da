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
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// This file posts one event to the webhook, and interprets the answer. The URL of a webhook is usually its only secret, and errors end
// up in logs, so no error may contain it.

const (
	sendTimeout   = 10 * time.Second
	maxRetryAfter = time.Hour // a wrong header must not silence a group for long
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
		return fmt.Errorf("the webhook does not answer within %v", human.Duration(sendTimeout))
	case err != nil && strings.Contains(err.Error(), "malformed"): // the text quotes the answer
		return errors.New("the webhook does not answer in HTTP")
	case err != nil: // some services have the secret in the host name
		return fmt.Errorf("cannot reach the webhook: %s", line.Of(strings.ReplaceAll(err.Error(), request.URL.Hostname(), "HOST"), maxWhy))
	}
	defer response.Body.Close()

	if response.StatusCode >= http.StatusOK && response.StatusCode < http.StatusMultipleChoices {
		return nil
	}
	return &statusError{status: response.StatusCode, retryAfter: retryAfter(response.Header, time.Now()), urlSetting: c.URLSetting()}
}

// newRequest returns the request for an event, with the credentials of the URL or of notify.token_file.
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

	content, err := input.ReadRegularFile(c.TokenFile, maxTokenBytes)
	if err != nil {
		return nil, fmt.Errorf("notify.token_file: %w", err)
	}
	token, err := input.Clean(string(content))
	if err != nil {
		return nil, fmt.Errorf("notify.token_file: %w", err)
	}
	header.Set("Authorization", "Bearer "+token)
	return request, nil
}

// newTransport returns a transport for one request, with the CAs and the proxy of the settings.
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

// statusError is an answer of the webhook that does not accept an event.
type statusError struct {
	status     int
	retryAfter time.Duration // 0: the answer does not say
	urlSetting string
}

func (e *statusError) Error() string {
	advice := ""
	switch {
	case e.retryAfter > 0:
		advice = fmt.Sprintf(": try again in %v", human.Duration(e.retryAfter.Round(time.Second)))
	case e.status < http.StatusBadRequest:
		advice = ": use the URL to which it redirects"
	case e.blamesContent(): // Mattermost also answers 400 for a deleted hook
		advice = ": check notify.format, and that the webhook of " + e.urlSetting + " still exists"
	case e.status < http.StatusInternalServerError && e.mayAcceptOthers():
		advice = ": check the URL in " + e.urlSetting + " and its credentials"
	}
	return fmt.Sprintf("the webhook answers %d %s%s", e.status, http.StatusText(e.status), advice)
}

// blamesContent reports whether the status says that the body of the request is wrong.
func (e *statusError) blamesContent() bool {
	ofContent := []int{http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusUnprocessableEntity}
	return slices.Contains(ofContent, e.status)
}

// mayAcceptOthers reports whether the cause may be in the event. Firewalls answer 403 for that, and faulty handlers 500.
func (e *statusError) mayAcceptOthers() bool {
	isBusy := e.retryAfter > 0 || e.status == http.StatusTooManyRequests || e.status == http.StatusRequestTimeout
	isRefusal := e.status >= http.StatusBadRequest && e.status <= http.StatusInternalServerError
	return isRefusal && !isBusy
}

// retryAfter returns how long an answer asks to wait, in seconds or by a date, up to maxRetryAfter.
func retryAfter(header http.Header, now time.Time) time.Duration {
	text := header.Get("Retry-After")
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds > 0 {
		return time.Duration(min(seconds, maxRetryAfter.Seconds()) * float64(time.Second))
	}

	until, err := http.ParseTime(text)
	if err != nil {
		return 0
	}
	if date, err := http.ParseTime(header.Get("Date")); err == nil { // the clocks may differ
		now = date
	}
	return min(max(until.Sub(now), 0), maxRetryAfter)
}
