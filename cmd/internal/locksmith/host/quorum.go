package host

import (
	"context"

	"github.com/coordd/coordd/cmd/internal/locksmith/quorum"
	"github.com/coordd/coordd/locksmith/reason"
)

// Member returns the name of the store's member that runs here.
func (h *Host) Member(ctx context.Context) (string, error) { return h.guard().Member(ctx) }

// Quorum returns why the store cannot spare this machine now. It is nil if blockers.quorum is false.
func (h *Host) Quorum(ctx context.Context) reason.List {
	if !h.Settings.Blockers.Quorum {
		return nil
	}
	return h.guard().Check(ctx)
}

func (h *Host) guard() *quorum.Guard {
	c := h.Settings
	return &quorum.Guard{Store: h.Store, Prefix: c.Store.Prefix, Setting: c.Machine.StoreMember, Strict: true, Timeout: c.Blockers.Timeout}
}
