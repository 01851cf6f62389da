package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// JSONCalls and JSONCallsOfUser bound the concurrent calls.
	JSONCalls = 16_384
	// JSONCallsOfUser is the same bound for one user.
	JSONCallsOfUser = 2048
	// scrapes and scrapesOfUser bound the concurrent requests for metrics. Each keeps all metrics in memory until the
	// client has read them.
	scrapes, scrapesOfUser = 64, 16
	// scrapeTimeout is how long a client may take to read them.
	scrapeTimeout = 30 * time.Second
)

// boundCalls passes a request to next, with the name of its client, unless that has too many concurrent ones.
func boundCalls(each, all int, clientIDOf func(context.Context) string, next func(http.ResponseWriter, *http.Request, string)) http.Handler {
	calls := &clientconn.ClientLimiter[string]{PerClient: each, Total: all}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		clientID := clientIDOf(callerOf(r))
		if !calls.Acquire(clientID, 1) {
			writeStatus(w, http.StatusTooManyRequests, rpctypes.ErrGRPCRequestTooManyRequests)
			return
		}
		defer calls.Release(clientID, 1)
		next(w, r, clientID)
	})
}

// boundScrapes limits what requests for metrics take. clientIDOf is rpc.Server.ClientID.
func boundScrapes(next http.Handler, clientIDOf func(context.Context) string) http.Handler {
	localToo := func(ctx context.Context) string { return cmp.Or(clientIDOf(ctx), "local") }
	return boundCalls(scrapesOfUser, scrapes, localToo, func(w http.ResponseWriter, r *http.Request, _ string) {
		control := http.NewResponseController(w)
		_ = control.SetWriteDeadline(time.Now().Add(scrapeTimeout)) // fails only if there is no connection, as in tests
		next.ServeHTTP(w, r)
		_ = control.SetWriteDeadline(time.Time{}) // the connection may serve other requests
	})
}

// writeStatus answers with a gRPC error, as the gateway does.
func writeStatus(w http.ResponseWriter, code int, err error) {
	refusal := status.Convert(err)
	writeJSON(w, code, "application/json", struct {
		Code    codes.Code `json:"code"`
		Message string     `json:"message"`
	}{refusal.Code(), refusal.Message()})
}

// boundBody rejects bodies of more than limit bytes: at once if the client declares the size, otherwise when the
// limit is reached. It also serves requests of old etcd clients for /v3beta/.
func boundBody(next http.Handler, limit int64, maxParts int) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rest, ok := strings.CutPrefix(r.URL.Path, "/v3beta/"); ok {
			r.URL.Path = "/v3/" + rest
		}
		if IsStream(r) {
			serveStream(next, w, r, limit, maxParts)
			return
		}
		if r.ContentLength > limit {
			w.Header().Set("Connection", "close") // do not read the body to reach the next request
			writeStatus(w, http.StatusRequestEntityTooLarge, rpctypes.ErrGRPCRequestTooLarge)
			return
		}
		r.Body = &countedParts{http.MaxBytesReader(w, r.Body, limit), maxParts}
		next.ServeHTTP(w, r)
	})
}

var errTooManyParts = errors.New("too many objects in the request")

// countedParts is a body that fails if it has too many objects. An empty object has three bytes in JSON but needs
// about a hundred after decoding.
type countedParts struct {
	io.ReadCloser
	left int
}

func (c *countedParts) Read(p []byte) (int, error) {
	n, err := c.ReadCloser.Read(p)
	if c.left -= bytes.Count(p[:n], []byte{'{'}); c.left < 0 {
		return 0, errTooManyParts
	}
	return n, err
}

// boundUnacked makes a request's connection end when the client's host disappears without closing it. A coord.v1 stream
// needs that, because it can keep a hold, such as a lock, for its client. These streams send data all the time, so a limit
// on the time without an acknowledgement is enough. Other HTTP connections have no such limit: with it, the kernel would
// also close a connection whose client only stops reading for that long.
func boundUnacked(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, _ := r.Context().Value(connKey{}).(net.Conn) // nil on a connection of gRPC, which has the limit
		clientconn.BoundUnacked(conn, clientconn.UnackedTimeout)
		next.ServeHTTP(w, r)
	})
}
