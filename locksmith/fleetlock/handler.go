// Package fleetlock serves FleetLock v1, the protocol with which Zincati and
// fleetlockctl request a reboot slot. The slots are those of package slots, in
// any store that speaks the etcd v3 API.
//
// The protocol is two POSTs below a base URL, /v1/pre-reboot and
// /v1/steady-state, with the header fleet-lock-protocol: true and the body
// {"client_params":{"id":"…","group":"…"}}. 200 is success; everything else is
// an error, with {"kind":"…","value":"…"}. See
// https://coreos.github.io/zincati/development/fleetlock/protocol/.
//
// pre-reboot takes a slot for the id. It also succeeds if the id already holds a
// slot, even one that another program took. steady-state releases a slot that
// pre-reboot took. It keeps the slot of an agent or an operator, and succeeds.
//
// If the id has the claim of a voter, in a store of three or more voters, each
// pre-reboot also needs the other voters to be a healthy majority. That is checked
// before the grant and again after it. A client that fails the second check keeps
// its slot. Other refused requests write nothing to the store.
package fleetlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/slots"
)

// Special values and defaults of the handler.
const (
	TakenBy  = "fleetlock" // marks the records of slots that pre-reboot took
	AnyGroup = "*"         // allows every group in [Config].Groups
	// defaultTimeout is how long a request may take. Zincati waits up to 30 minutes for a
	// response, but only 5 minutes after an error. So an early error is better.
	defaultTimeout = 5 * time.Second
)

var groupName = regexp.MustCompile(`^[a-zA-Z0-9.-]+$`)

// Config has the settings of a [Handler].
type Config struct {
	Client    *clientv3.Client // its KV is enough, unless a FleetLock client has the claim of a member
	Prefix    string           // of the slots' keys; empty: slots.DefaultPrefix
	Groups    []string         // that may take slots; empty: slots.DefaultGroup. AnyGroup: all, and clients can create any number of keys
	TokenFile string           // one token per line; a request must have one of them; empty: no token is needed
	Timeout   time.Duration    // of one request, without the check of the quorum; 0: defaultTimeout
	Logger    *slog.Logger     // nil: nothing is logged
}

// Handler serves the protocol at /v1/…. If it is mounted below another path,
// that prefix must be stripped. It may be used concurrently.
type Handler struct {
	Config
	requests *prometheus.CounterVec // by operation and result
}

// New returns a handler, or what is wrong with c. It reads the token file.
func New(c Config) (*Handler, error) {
	c.Prefix, c.Timeout = cmp.Or(c.Prefix, slots.DefaultPrefix), cmp.Or(c.Timeout, defaultTimeout)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if len(c.Groups) == 0 {
		c.Groups = []string{slots.DefaultGroup}
	}
	for _, name := range c.Groups {
		if name != AnyGroup && !groupName.MatchString(name) {
			return nil, fmt.Errorf("fleetlock: group %q: FleetLock allows letters, digits, dots and hyphens", name)
		}
		if _, err := slots.NewGroup(c.Client, c.Prefix, name); err != nil {
			return nil, fmt.Errorf("fleetlock: %w", err)
		}
	}
	if _, err := readTokens(c.TokenFile); c.TokenFile != "" && err != nil {
		return nil, err
	}
	return &Handler{c, prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "locksmith_fleetlock_requests_total",
		Help: "FleetLock requests by operation and result: ok, or the kind of the error.",
	}, []string{"operation", "result"})}, nil
}

// operations maps a path to its name in metrics and logs.
var operations = map[string]string{"v1/pre-reboot": "pre-reboot", "v1/steady-state": "steady-state"}

// ServeHTTP answers every request with JSON. It accepts a doubled slash before
// the path, because clients add one even if the base URL ends in a slash.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	operation := cmp.Or(operations[strings.TrimLeft(r.URL.Path, "/")], "unknown")
	a := response{status: http.StatusOK}
	if err := h.serve(w, r, operation); err != nil {
		// Only errors of the server are warnings: clients learn of their own errors, and anybody can cause any number of them.
		level := slog.LevelDebug
		a = responseFor(err)
		if a.status >= http.StatusInternalServerError && !errors.Is(err, context.Canceled) {
			level = slog.LevelWarn
		}
		h.Logger.Log(r.Context(), level, "FleetLock request refused", "operation", operation, "kind", a.Kind, "error", err)
	}
	h.requests.WithLabelValues(operation, cmp.Or(a.Kind, "ok")).Inc()
	a.write(w)
}

// serve checks a request, from its path to its body, and executes it. It recovers from panics, so that the
// client gets an answer.
func (h *Handler) serve(w http.ResponseWriter, r *http.Request, operation string) (err error) {
	defer func() {
		if why := recover(); why != nil {
			h.Logger.Error("FleetLock request failed", "operation", operation, "panic", why, "stack", string(debug.Stack()))
			err = fmt.Errorf("fleetlock: %v", why)
		}
	}()
	ctx, cancel := context.WithTimeout(r.Context(), h.Timeout)
	defer cancel()
	switch {
	case operation == "unknown":
		return errNotFound
	case r.Method != http.MethodPost:
		return errMethod
	}
	if err := h.authorize(r); err != nil {
		return err
	}
	if r.Header.Get("fleet-lock-protocol") != "true" {
		return errHeader
	}
	id, name, err := h.read(w, r)
	if err != nil {
		return err
	}
	switch group, err := slots.NewGroup(h.Client, h.Prefix, name); {
	case err != nil:
		return err
	case operation == "pre-reboot":
		return h.preReboot(ctx, w, r, group, id)
	default:
		return h.steadyState(ctx, group, id)
	}
}

// preReboot takes a slot. ctx is the context of r with the handler's timeout.
func (h *Handler) preReboot(ctx context.Context, w http.ResponseWriter, r *http.Request, g *slots.Group, id string) error {
	if !slices.Contains(h.Groups, g.Name()) && !slices.Contains(h.Groups, AnyGroup) {
		return fmt.Errorf("%w: %q; this server has %s", errGroup, g.Name(), strings.Join(h.Groups, ", "))
	}
	p := pipeline.Pipeline{
		Request:   admission.Request{Way: rules.FleetLock, Record: slots.Record{ID: id, TakenBy: TakenBy, Since: time.Now().UTC()}},
		Admission: admission.Controller{Group: g},
	}
	guard := quorum.Guard{Store: h.Client, Prefix: h.Prefix, Machine: p.Request.Record, IsRemote: true, Strict: true}
	isVoter, err := guard.IsClaimedVoter(ctx)
	if err != nil {
		return err
	}
	if isVoter {
		p.Admission.Quorum = guard.Check
		err = h.enterAsVoter(r.Context(), w, &p)
	} else {
		err = p.Enter(ctx, h.Timeout)
	}
	if err != nil {
		return withHolders(err)
	}
	h.Logger.Info("machine may reboot", "group", g.Name(), "id", id, "fence", p.Slot().Fence())
	return nil
}

// enterAsVoter takes the slot between two checks of the quorum. The first keeps a voter that must wait from taking a
// slot. Only the second is proof: until the grant, another voter can take a slot, go down and release it.
//
// A refusal never releases the slot. Another request of the client, perhaps to another server, may have succeeded with
// the same slot, so the machine may be rebooting. A slot therefore proves no check, and each request repeats both.
func (h *Handler) enterAsVoter(ctx context.Context, w http.ResponseWriter, p *pipeline.Pipeline) error {
	// A silent member alone would use up h.Timeout, and that member may be the one which the reboot repairs.
	deadline := time.Now().Add(quorum.DefaultTimeout + h.Timeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	_ = http.NewResponseController(w).SetWriteDeadline(deadline.Add(h.Timeout)) // fails only without a connection
	if err := p.Enter(ctx, h.Timeout); err != nil {
		return err
	}
	if why := p.Admit(ctx, time.Now()); len(why) > 0 {
		return fmt.Errorf("this machine keeps its slot, but must not reboot yet: %w", &pipeline.RefusedError{Why: why})
	}
	if err := p.CheckRoom(ctx); err != nil { // the slot may be that of a request that was refused long ago
		return err
	}
	_, err := p.Slot().Verify(ctx) // an operator may have unlocked it during the check
	return err
}

// steadyState releases a slot that preReboot took. It accepts every group: a
// group that was removed from the configuration must not keep its slots.
func (h *Handler) steadyState(ctx context.Context, g *slots.Group, id string) error {
	slot, err := g.Find(ctx, id)
	switch {
	case err != nil:
		return slots.UnlessEnded(err)
	case slot.Record.TakenBy != TakenBy:
		h.Logger.Debug("machine is steady; it keeps its slot, which FleetLock did not take",
			"group", g.Name(), "id", id, "taken_by", slot.Record.TakenBy)
		return nil
	}
	if err := slots.UnlessEnded(slot.Release(ctx)); err != nil {
		return err
	}
	h.Logger.Info("machine is steady and has released its slot", "group", g.Name(), "id", id, "fence", slot.Fence())
	return nil
}
