package control

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/manual"
)

// withdrawTimeout is how long an interrupted command waits to learn whether the agent had asked for the reboot already.
const withdrawTimeout = 3 * time.Second

// Reboot asks the agent to drain and reboot the machine, and calls report with each progress before the result. The end of ctx
// withdraws the request. With an error, Reboot returns the last progress that it has seen.
func Reboot(ctx context.Context, environ []string, r manual.Request, report func(manual.Progress)) (manual.Progress, error) {
	last := manual.Progress{Stage: manual.Pending}
	body, err := json.Marshal(r)
	if err != nil {
		return last, err
	}

	conn, err := dial(ctx, environ, PrivateSocket)
	if err != nil {
		return last, fmt.Errorf("%w: %w", ErrNoAgent, err)
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { withdraw(conn) })
	defer stop()

	response, err := send(context.WithoutCancel(ctx), conn, http.MethodPost, "/reboot", bytes.NewReader(body))
	if err != nil {
		return last, err
	}
	defer response.Body.Close()

	for answers := json.NewDecoder(response.Body); ; {
		var next manual.Progress
		if err := answers.Decode(&next); err != nil {
			return last, fmt.Errorf("read the answer of the agent: %w", err)
		}
		if next.Stage.IsFinal() {
			return next, nil
		}
		last = next
		report(last)
	}
}

// withdraw closes the sending side of a connection, so that the answer can still be read. An error means that both are closed.
func withdraw(conn net.Conn) {
	if unix, ok := conn.(*net.UnixConn); ok {
		_ = unix.CloseWrite()
	}
	_ = conn.SetDeadline(time.Now().Add(withdrawTimeout))
}
