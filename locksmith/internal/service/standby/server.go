package standby

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const (
	// requestTimeout is the time for the first request on a connection.
	requestTimeout = 5 * time.Second
	// maxStrangers bounds the connections of users who may only ask.
	maxStrangers = 8
)

// Candidate answers the requests for one service. Its methods may be called concurrently.
type Candidate interface {
	// Status is that of [Dir.Ask].
	Status(context.Context) Status
	// Withdraw is that of [Dir.Withdraw]. end is nil after an error, and if the status has Needed. Otherwise it must be called once.
	Withdraw(context.Context, Purpose) (_ Status, end func(atOnce bool), err error)
	// TakeOver is that of [Dir.TakeOver].
	TakeOver(context.Context) error
}

// Listen opens the socket of a unit. Its directory must exist.
func (d Dir) Listen(unit string) (net.Listener, error) {
	path := filepath.Join(d.Of(unit), socketName)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o666); err != nil { //nolint:gosec // every user may ask, and Serve checks who withdraws
		l.Close()
		return nil, err
	}
	return l, nil
}

// Serve answers until ctx ends. It removes the socket before it ends the open requests, so that their callers can tell it from a crash.
func Serve(ctx context.Context, l net.Listener, c Candidate) {
	defer context.AfterFunc(ctx, func() { l.Close() })()
	var serving sync.WaitGroup
	defer serving.Wait()
	ctx, endRequests := context.WithCancel(context.WithoutCancel(ctx))
	defer endRequests()
	strangers := make(chan struct{}, maxStrangers)
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		if isTrusted(conn) {
			serving.Go(func() { serve(ctx, conn, c, true) })
			continue
		}
		select {
		case strangers <- struct{}{}:
			serving.Go(func() { serve(ctx, conn, c, false); <-strangers })
		default:
			conn.Close()
		}
	}
}

// serve answers one request, or a withdrawal and its end.
func serve(ctx context.Context, conn net.Conn, c Candidate, isTrusted bool) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	requests := json.NewDecoder(io.LimitReader(conn, maxBytes))
	answer := func(r response) { _ = json.NewEncoder(conn).Encode(r) } // the caller may have left
	var first request
	conn.SetReadDeadline(time.Now().Add(requestTimeout))
	if requests.Decode(&first) != nil {
		return
	}
	conn.SetReadDeadline(time.Time{})
	switch {
	case first.Do == ask:
		answer(response{Status: c.Status(ctx)})
	case first.Do != withdraw && first.Do != takeOver:
		answer(response{Error: fmt.Sprintf("it does not know the request %.20q: restart it", first.Do)})
	case !isTrusted:
		answer(response{Error: "only root and the user " + agentUser + " may withdraw this machine, or move the service to it"})
	case first.Do == takeOver:
		var r response
		if err := c.TakeOver(ctx); err != nil {
			r.Error = err.Error()
		}
		answer(r)
	default:
		status, end, err := c.Withdraw(ctx, first.For)
		if err != nil {
			answer(response{Error: err.Error()})
			return
		}
		answer(response{Status: status})
		if end != nil {
			var last request
			end(requests.Decode(&last) == nil && last.Do == resume)
			answer(response{})
		}
	}
}

// agentUser runs the agent, unless root does.
const agentUser = "locksmith"
