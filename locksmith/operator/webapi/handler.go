package webapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/semaphore"
)

// This file has the table of routes, and the steps that all of them share. The handler runs inside a member of the store, and a document
// can describe the whole fleet. So it limits how many documents are made at once, and how much memory waits for slow clients.

const (
	base = "/locksmith/v1/"          // path prefix of all routes
	keys = slots.DefaultPrefix + "/" // prefix of all keys about reboots

	timeout    = 5 * time.Second // of the store, for one document
	maxReaders = 4               // requests that may hold the whole fleet in memory at once
	// maxUnsentBytes limits the memory for documents that clients have not read yet; further ones are refused. A client
	// must read a document within readTimeout, plus a second for each readRate bytes.
	maxUnsentBytes = 64 << 20
	readTimeout    = 30 * time.Second
	readRate       = 256 << 10
)

// rolloutKeys is the prefix of the keys of rollouts that agents only read.
var rolloutKeys = rollout.Prefix(slots.DefaultPrefix)

// Config has what a [Handler] needs from the member of the store in which it runs. The fields are those of coordd.Reboots. User names
// the user of a request, Changed signals a change of the keys below a prefix, and Protected says that the store authenticates its
// clients even if the request has no user.
type Config struct {
	Client    *clientv3.Client
	User      func(context.Context) (string, error)
	Changed   func(prefix string) (changed <-chan struct{}, stop func(), err error)
	Protected bool
}

// Handler serves the routes. It may be used concurrently.
type Handler struct {
	Config
	reading *semaphore.Weighted // limits the requests that read the store to maxReaders
	unsent  *semaphore.Weighted // limits documents to maxUnsentBytes
}

// New returns a handler.
func New(c Config) *Handler {
	return &Handler{
		Config: c, reading: semaphore.NewWeighted(maxReaders), unsent: semaphore.NewWeighted(maxUnsentBytes),
	}
}

type route struct {
	methods string // separated by ", "
	fields  string // that a request may have, separated by spaces
	handle  handleFunc
}

// handleFunc carries out a request, and returns the document to answer with.
type handleFunc func(*request, context.Context) (any, error)

// routes maps the path after base to its route. Those without a function stream or wait: see [Handler.serve].
var routes = map[string]route{
	"groups":  {"GET, POST", "", (*request).groups},
	"plan":    {"GET, POST", "group limit find", (*request).plan},
	"updates": {"GET, POST", "group limit find", (*request).updates},
	"watch":   {"GET, POST", "group", nil},
	"changes": {"GET, POST", "", nil},
	"turns":   {"GET, POST", "group", (*request).turns},
	"explain": {"GET, POST", "group machine", (*request).explain},
	"history": {"GET, POST", "group cluster lines", (*request).history},
	"pause":   {"POST", "group cluster reason", (*request).pause},
	"resume":  {"POST", "group cluster since force", (*request).resume},
	"set-max": {"POST", "group max old_max", (*request).setMax},
	"unlock":  {"POST", "group machine reason fence force", (*request).unlock},
	"forget":  {"POST", "group machine reason", (*request).forget},

	"hold":         {"POST", "group machine for reason force keep_longer", (*request).hold},
	"unhold":       {"POST", "group machine since", (*request).unhold},
	"set-schedule": {"POST", "group windows blackouts pause_between", (*request).setSchedule},

	"rollout/start":  {"POST", "group machines zones kernel restart update needed reason at expires stuck_after selection dry_run limit", (*request).startRollout},
	"rollout/list":   {"GET, POST", "group", (*request).listRollouts},
	"rollout/status": {"GET, POST", "group id limit find", withRollout((*request).rolloutStatus)},
	"rollout/wait":   {"GET, POST", "group id", nil},
	"rollout/pause":  {"POST", "group id reason dry_run", withRollout((*request).pauseRollout)},
	"rollout/resume": {"POST", "group id since force dry_run", withRollout((*request).resumeRollout)},
	"rollout/cancel": {"POST", "group id reason dry_run", withRollout((*request).cancelRollout)},
	"rollout/retry":  {"POST", "group id machines dry_run", withRollout((*request).retry)},
	"rollout/skip":   {"POST", "group id machines reason dry_run", (*request).skip},
}

func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
	if err := h.serve(w, r); err != nil {
		f := apiErrorOf(err)
		w.Header().Del("Content-Encoding") // of a document that could not be sent
		w.WriteHeader(f.status)
		_ = h.send(w, encode(f)) // an error means that the client has gone
	}
}

// serve answers a request, or returns an error for the client.
func (h *Handler) serve(w http.ResponseWriter, r *http.Request) error {
	name := strings.TrimPrefix(r.URL.Path, base)
	route, ok := routes[name]
	switch {
	case !ok:
		return errNoRoute
	case !slices.Contains(strings.Split(route.methods, ", "), r.Method):
		w.Header().Set("Allow", route.methods)
		return errMethod
	}

	q, err := parse(r, route.fields)
	if err != nil {
		return err
	}
	if q.in, err = slots.NewGroup(h.Client, slots.DefaultPrefix, q.Group); err != nil {
		return err
	}
	q.client = h.Client

	// These routes read the store more than once.
	switch name {
	case "watch":
		return h.watch(r.Context(), w, q)
	case "changes":
		return h.changes(r.Context(), w)
	case "rollout/wait":
		return h.waitForRollout(w, r, q)
	}

	if q.wantsExcerpt() && acceptsGzip(r) {
		w.Header().Set("Content-Encoding", "gzip")
	}
	return h.respond(r.Context(), w, func(ctx context.Context) (any, error) {
		if err := h.identify(r, q); err != nil {
			return nil, err
		}
		if err := q.rejectMissing(name, strings.Fields(route.fields)); err != nil {
			return nil, err
		}
		return route.handle(q, ctx)
	})
}

// identify sets q.by to who makes a request, such as "ann@10.0.0.5", for the history. It also notes in q.hasUsers whether the store
// authenticates its clients.
func (h *Handler) identify(r *http.Request, q *request) error {
	user, err := h.User(r.Context())
	address, _, _ := net.SplitHostPort(r.RemoteAddr)
	q.by = cmp.Or(address, "localhost") // a local socket has no address
	q.hasUsers = user != "" || h.Protected
	if user == "" {
		return rpctypes.Error(err)
	}
	q.by = user + "@" + q.by
	return nil
}

// respond sends the document that answer returns, unless it is nil, in the encoding that the header of w names. At most maxReaders
// requests make their documents at once.
func (h *Handler) respond(ctx context.Context, w http.ResponseWriter, answer func(context.Context) (any, error)) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	// Check the permission first, so that a client without it cannot take the place of a reader.
	if _, err := h.Client.Get(ctx, keys, clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil {
		return err
	}
	if err := h.reading.Acquire(ctx, 1); err != nil {
		return err
	}
	release := sync.OnceFunc(func() { h.reading.Release(1) })
	defer release()

	document, err := answer(ctx)
	if err != nil || document == nil {
		return err
	}
	text := encode(document)
	if w.Header().Get("Content-Encoding") == "gzip" {
		text = compress(text)
	}

	release() // a slow client must not hold up others
	return h.send(w, text)
}

// encode returns a document as one line.
func encode(document any) []byte {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	if err := e.Encode(document); err != nil {
		panic(fmt.Sprintf("webapi: encode %T: %v", document, err)) // every document can be encoded
	}
	return text.Bytes()
}

// send writes a document. It returns errBusy before it writes anything, or an error if the client has gone.
func (h *Handler) send(w http.ResponseWriter, text []byte) error {
	size := min(int64(len(text)), maxUnsentBytes)
	if !h.unsent.TryAcquire(size) {
		return errBusy
	}
	defer h.unsent.Release(size)

	// The deadline frees the memory of a client that does not read. Setting it fails without a connection, as in tests.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(readTimeout + time.Duration(size/readRate)*time.Second))
	_, err := w.Write(text)
	return err
}
