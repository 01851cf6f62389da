package daemon

import (
	"encoding/json"
	"io"
	"net/http"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/manual"
	"github.com/coordd/coordd/locksmith/internal/reason"
)

const (
	maxRequestBytes = 1 << 20
	// acceptTimeout is how long a command waits for an agent that is in a slow step.
	acceptTimeout = 2 * time.Minute
)

// reboot passes the request of 'locksmithctl reboot' to the agent, and answers with each [manual.Progress] up to the result.
// The request is withdrawn when the command closes the connection, or only its sending side.
func (c *controller) reboot(w http.ResponseWriter, r *http.Request) {
	var request manual.Request
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes)) // only then does the server notice a closed connection
	if err == nil {
		err = json.Unmarshal(body, &request)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	call := c.calls.Submit(request)
	closed := r.Context().Done()
	expired := time.After(acceptTimeout)
	for {
		progress := call.Progress()
		_ = json.NewEncoder(w).Encode(progress) // an error also ends the context
		_ = http.NewResponseController(w).Flush()
		if progress.Stage.IsFinal() {
			return
		}

		select {
		case <-call.Changed():
		case <-expired:
			call.Expire(reason.New(reason.Busy, "locksmithd has not accepted the request in time; it is "+describe(c.supervisor.last())))
		case <-closed:
			call.Withdraw(reason.New(reason.Other, "the command was interrupted"))
			closed = nil
		}
	}
}
