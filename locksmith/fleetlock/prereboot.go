package fleetlock

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
)

// recordTimeout is how long an answer waits for the writes that only report it.
const recordTimeout = 2 * time.Second

// preReboot decides whether a client may reboot now. ctx is the context of r with the handler's timeout.
//
// A refusal never releases a slot. Another request of the client, perhaps to another server, may have succeeded with
// the same slot, so the machine may be rebooting. A slot therefore proves no check, and each request repeats them all.
func (h *Handler) preReboot(ctx context.Context, w http.ResponseWriter, r *http.Request, g *slots.Group, id string) error {
	if !slices.Contains(h.Groups, g.Name()) && !slices.Contains(h.Groups, AnyGroup) {
		return fmt.Errorf("%w: %q; this server has %s", errGroup, g.Name(), strings.Join(h.Groups, ", "))
	}
	held, err := g.Find(ctx, id)
	if err != nil && !errors.Is(err, slots.ErrNotHeld) {
		return err
	}

	p := &pipeline.Pipeline{
		Request:   admission.Request{Way: rules.FleetLock, SlotRequest: slots.Request{ID: id, TakenBy: TakenBy, Since: time.Now().UTC()}},
		Admission: admission.Controller{Group: g},
	}
	guard := quorum.Guard{Store: h.Client, Prefix: h.Prefix, Machine: p.Request.SlotRequest, IsRemote: true, Strict: true}
	isVoter, err := guard.IsClaimedVoter(ctx)
	switch {
	case err != nil:
	case isVoter:
		p.Admission.Quorum = guard.Check
		err = h.enterAsVoter(r.Context(), w, p)
	case held != nil:
		err = h.enterAndRenew(ctx, p)
	default: // the grant itself applies all rules
		err = p.Enter(ctx, h.Timeout)
	}

	if p.Slot() != nil {
		h.unlist(r.Context(), g, id)
		if held == nil || held.Fence() != p.Slot().Fence() {
			held = p.Slot()
		}
	}
	if err != nil {
		h.recordRefusal(r.Context(), g, id, held, reasonsOf(err))
		return withHolders(err)
	}
	h.Logger.Info("machine may reboot", "group", g.Name(), "id", id, "fence", held.Fence())
	return nil
}

// enterAsVoter takes the slot between two checks of the quorum. The first keeps a voter that must wait from taking a
// slot. Only the second is proof: until the grant, another voter can take a slot, go down and release it.
func (h *Handler) enterAsVoter(ctx context.Context, w http.ResponseWriter, p *pipeline.Pipeline) error {
	// A silent member alone would use up h.Timeout, and that member may be the one which the reboot repairs.
	deadline := time.Now().Add(quorum.DefaultTimeout + h.Timeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	_ = http.NewResponseController(w).SetWriteDeadline(deadline.Add(h.Timeout)) // fails only without a connection
	return h.enterAndRenew(ctx, p)
}

// enterAndRenew takes a slot or finds the client's own, and renews it if the rules still allow the reboot.
func (h *Handler) enterAndRenew(ctx context.Context, p *pipeline.Pipeline) error {
	if err := p.Enter(ctx, h.Timeout); err != nil {
		return err
	}

	err := p.Renew(ctx)
	if len(reasonsOf(err)) > 0 {
		return fmt.Errorf("this machine keeps its slot, but must not reboot yet: %w", err)
	}
	return err
}

// reasonsOf returns why a request was refused, or nothing if err does not say that the client has to wait.
func reasonsOf(err error) reason.List {
	if refused, ok := errors.AsType[*pipeline.RefusedError](err); ok {
		return refused.Why
	}
	if refused, ok := errors.AsType[*slots.RefusedError](err); ok {
		return reason.List{refused.Reason()}
	}
	if errors.Is(err, quorum.ErrMembersHidden) {
		return reason.List{reason.New(reason.Quorum, quorum.ErrMembersHidden.Error())}
	}
	if coordv1.LacksSpace(err) {
		return reason.List{reason.New(reason.StepFailed, "the store is full")}
	}
	return nil
}

// recordRefusal writes why a client waits to its slot or, if held is nil, to the list of refused clients. A failure does not change
// the answer.
func (h *Handler) recordRefusal(ctx context.Context, g *slots.Group, id string, held *slots.Slot, why reason.List) {
	if len(why) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()

	var err error
	if held != nil {
		err = held.RecordRefusal(ctx, why[0], time.Now())
	}
	if held == nil || errors.Is(err, slots.ErrNotHeld) {
		err = g.AddRefusedClient(ctx, id, why[0], time.Now())
	}
	if err != nil {
		h.Logger.Debug("cannot record the refusal", "group", g.Name(), "id", id, "error", err)
	}
}

// unlist removes a client from the list of refused clients. A failure does not change the answer, and the entry expires.
func (h *Handler) unlist(ctx context.Context, g *slots.Group, id string) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	if err := g.RemoveRefusedClient(ctx, id); err != nil {
		h.Logger.Debug("cannot remove the client from the list of refused clients", "group", g.Name(), "id", id, "error", err)
	}
}
