// Package control is how other programs on a machine ask its running agent: HTTP on two Unix sockets in the agent's
// runtime directory.
//
//	agent.sock     for root and the agent's user    GET /settings, POST /blockers, /health, /reboot, /check, /reload and /test-notification
//	settings.sock  for every user                   GET /settings, without the password
package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
)

// Names of the sockets.
const (
	PrivateSocket = "agent.sock"
	PublicSocket  = "settings.sock"
)

// DefaultDir is the runtime directory of locksmithd.service.
const DefaultDir = "/run/locksmith"

const maxAnswerBytes = 1 << 20

// ErrNoAgent says that no agent listens, or that this user may not ask it.
var ErrNoAgent = errors.New("cannot reach the agent")

// Report is the answer to a POST.
type Report struct {
	Text    string `json:"text"`              // for operators
	Invalid string `json:"invalid,omitempty"` // why the agent does not use the settings in its files
	Failed  string `json:"failed,omitempty"`  // why it could not do what was asked
}

// Check runs the checks of the agent once, in the agent's process.
func Check(ctx context.Context, environ []string) (r Report, err error) {
	err = call(ctx, environ, PrivateSocket, http.MethodPost, "/check", &r)
	return r, err
}

// Reload makes the agent read its settings now.
func Reload(ctx context.Context, environ []string) (r Report, err error) {
	err = call(ctx, environ, PrivateSocket, http.MethodPost, "/reload", &r)
	return r, err
}

// TestNotification makes the agent send a test message to its webhook.
func TestNotification(ctx context.Context, environ []string) (r Report, err error) {
	err = call(ctx, environ, PrivateSocket, http.MethodPost, "/test-notification", &r)
	return r, err
}

// RuntimeDir returns the directory that the service manager has given this process, or "".
func RuntimeDir(environ []string) string {
	for _, variable := range environ {
		if list, ok := strings.CutPrefix(variable, "RUNTIME_DIRECTORY="); ok {
			first, _, _ := strings.Cut(list, ":")
			return first
		}
	}
	return ""
}

// Candidates returns the candidates of lock-leader@ on the machine. Their directory is beside that of the agent.
func Candidates(environ []string) handover.Candidates {
	if dir := RuntimeDir(environ); isAgentDir(dir) && isOwn(dir) {
		return handover.In(standby.Dir(filepath.Join(filepath.Dir(dir), "lock-leader")))
	}
	return handover.In("")
}

func isAgentDir(dir string) bool { return filepath.Base(dir) == filepath.Base(DefaultDir) }

// dial connects to a socket in the runtime directory of this process, or else in the usual one. The first may be that
// of any unit, whose user must not choose the store for root. So it counts only if it belongs to this user.
func dial(ctx context.Context, environ []string, socket string) (net.Conn, error) {
	var dialer net.Dialer
	if dir := RuntimeDir(environ); dir != "" && isOwn(dir) {
		conn, err := dialer.DialContext(ctx, "unix", filepath.Join(dir, socket))
		if err == nil || isAgentDir(dir) {
			return conn, err
		}
	}
	return dialer.DialContext(ctx, "unix", filepath.Join(DefaultDir, socket))
}

func call(ctx context.Context, environ []string, socket, method, path string, answer any) error {
	conn, err := dial(ctx, environ, socket)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNoAgent, err)
	}
	defer conn.Close()
	response, err := send(ctx, conn, method, path, nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if err := json.NewDecoder(io.LimitReader(response.Body, maxAnswerBytes)).Decode(answer); err != nil {
		return fmt.Errorf("read the answer of the agent: %w", err)
	}
	return nil
}

// send sends one request over conn, and returns a response whose status is OK.
func send(ctx context.Context, conn net.Conn, method, path string, body io.Reader) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://locksmithd"+path, body)
	if err != nil {
		return nil, err
	}
	connected := func(context.Context, string, string) (net.Conn, error) { return conn, nil }
	response, err := (&http.Transport{DialContext: connected, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("ask the agent: %w", err)
	}
	if response.StatusCode == http.StatusOK {
		return response, nil
	}

	_ = response.Body.Close() // only its status counts
	return nil, fmt.Errorf("ask the agent: %s", response.Status)
}
