package httpapi

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/coordd/coordd/coordd/clientconn"
)

// rejectionInterval is the minimum time between log lines about rejected connections, because anyone
// who can reach the port can cause any number of them.
const rejectionInterval = time.Second

// rejections logs connections that were closed before they were served.
type rejections struct {
	log   *slog.Logger
	lines clientconn.Sparse
}

// report logs a rejected connection. Clients that disconnect or send nothing
// are logged only at debug level, because port scanners and probes do that.
func (r *rejections) report(remote net.Addr, err error) {
	if errors.Is(err, net.ErrClosed) {
		return // the listener was closed
	}
	if errors.Is(err, io.EOF) || errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, syscall.ECONNRESET) {
		r.log.Debug("a client connected without sending anything", "remote", remote.String(), "error", err)
		return
	}
	suppressed, ok := r.lines.Turn(time.Now(), rejectionInterval)
	if !ok {
		return
	}
	r.log.Warn("rejected connection", "remote", remote.String(), "error", err, "not-logged", suppressed)
}

func (r *rejections) full(places int) {
	if _, ok := r.lines.Turn(time.Now(), rejectionInterval); ok {
		r.log.Warn("too many client connections; new ones wait. Raise --max-connections or the limit of open files", "connections", places)
	}
}
