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
	// countedJSON is the minimum size of a message that counts for JSONBytes, before its
	// conversion to JSON.
	countedJSON = 64 << 10
	// JSONBytes bounds the total size of counted messages that are being sent as JSON. A
	// message beyond it is rejected, because a waiting one would need as much memory.
	JSONBytes = 128 << 20
	// slowJSON is how long a client may take to read a message, plus a second for each
	// jsonRate bytes.
	slowJSON = 30 * time.Second
	jsonRate = 256 << 10
	// bodyTimeout is the maximum time for a client to send a request's body, or one message of a stream.
	bodyTimeout = 30 * time.Second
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

// jsonResponse is the answer to one call. It reserves memory for a message until the message is
// written.
type jsonResponse struct {
	http.ResponseWriter
	budget   *clientconn.ClientLimiter[string]
	clientID string
	taken    int
}

func (a *jsonResponse) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// FlushError is called after each message of a stream.
func (a *jsonResponse) FlushError() error {
	control := http.NewResponseController(a.ResponseWriter)
	err := control.Flush()
	_ = control.SetWriteDeadline(time.Time{}) // until the next message
	a.release()
	return err
}

func (a *jsonResponse) release() {
	a.budget.Release(a.clientID, a.taken)
	a.taken = 0
}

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

// boundJSON limits the calls of an API, the time for their bodies, and the memory of their answers: see Reserve.
func boundJSON(maxBytes int, next http.Handler, clientIDOf func(context.Context) string) http.Handler {
	budget := &clientconn.ClientLimiter[string]{Total: maxBytes}
	return boundCalls(JSONCallsOfUser, JSONCalls, clientIDOf, func(w http.ResponseWriter, r *http.Request, clientID string) {
		if r.ContentLength != 0 && !isStream(r) {
			// Change a copy. net/http needs its own body to let a client that still sends read a refusal.
			r = r.WithContext(r.Context())
			control := http.NewResponseController(w)
			_ = control.SetReadDeadline(time.Now().Add(bodyTimeout)) // fails only if there is no connection, as in tests
			r.Body = &timedBody{r.Body, control}
		}
		response := &jsonResponse{ResponseWriter: w, budget: budget, clientID: cmp.Or(clientID, "local")}
		defer response.release()
		next.ServeHTTP(response, r)
	})
}

// timedBody is a body with a read deadline. At its end, it removes the deadline from the
// connection.
type timedBody struct {
	io.ReadCloser
	control *http.ResponseController
}

func (t *timedBody) Read(p []byte) (int, error) {
	n, err := t.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		_ = t.control.SetReadDeadline(time.Time{})
	}
	return n, err
}

// Reserve reserves memory for a message of this size until it is written, and limits how long the client may take to
// read it. w comes from the handler of /v2/ or from a gateway.
func Reserve(w http.ResponseWriter, size int) error {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(slowJSON + time.Duration(size/jsonRate)*time.Second))
	if size < countedJSON {
		return nil
	}
	response := w.(*jsonResponse)
	take := min(size, response.budget.Total) // a larger message is allowed if it is the only one
	if !response.budget.Acquire(response.clientID, take) {
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	response.taken += take
	return nil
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
		if isStream(r) {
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
