package host

import (
	"cmp"
	"context"
	"os"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/pipeline/quorum"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// claimant is what the host remembers about its claims of members.
type claimant struct {
	hasWithdrawn bool
	warning      string // the last one in the log
}

// Member returns the name of the store's voter that runs here, and renews the claims of this machine. A failed renewal, as in
// a full store, is only logged: the slot names the member too.
func (h *Host) Member(ctx context.Context) (string, error) {
	guard := h.guard()
	p, err := guard.Locate(ctx)
	if err != nil || h.Store == nil {
		return "", err
	}
	if guard.Setting == config.MemberNone {
		h.withdrawClaims(ctx, p)
		return "", nil
	}
	warning := p.Warning()
	if err := guard.Renew(ctx, p); err != nil {
		warning = "cannot renew the claims of the store's members: " + err.Error()
	}
	if warning != "" && warning != h.claimant.warning {
		h.Log.Warn(warning)
	}
	h.claimant.warning = warning
	return p.Member, nil
}

// withdrawClaims removes what an earlier setting has claimed. It does not wait long for a store that is down.
func (h *Host) withdrawClaims(ctx context.Context, p *quorum.Placement) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if !h.claimant.hasWithdrawn {
		h.claimant.hasWithdrawn = h.guard().Renew(ctx, p) == nil
	}
}

// Placement returns which members of the store run here. It writes nothing.
func (h *Host) Placement(ctx context.Context) (*quorum.Placement, error) {
	return h.guard().Locate(ctx)
}

// Quorum returns why the store cannot spare this machine now. It is nil if blockers.quorum is false.
func (h *Host) Quorum(ctx context.Context) reason.List {
	if !h.Settings.Blockers.Quorum {
		return nil
	}
	return h.guard().Check(ctx)
}

// QuorumForCommand is Quorum for an operator's reboot. That may stop a store of one or two voters, where waiting cannot help.
func (h *Host) QuorumForCommand(ctx context.Context) reason.List {
	if !h.Settings.Blockers.Quorum {
		return nil
	}
	guard := h.guard()
	guard.Strict = false
	return guard.Check(ctx)
}

func (h *Host) guard() *quorum.Guard {
	c := h.Settings
	id, _ := c.Machine.ReadID() // an agent does not start without these two
	hostname, _ := os.Hostname()
	return &quorum.Guard{
		Store: h.Store, Prefix: c.Store.Prefix, Machine: slots.Request{ID: id, Hostname: cmp.Or(c.Machine.Hostname, hostname)},
		Setting: c.Machine.StoreMember, Strict: true, Timeout: c.Blockers.Timeout,
	}
}
