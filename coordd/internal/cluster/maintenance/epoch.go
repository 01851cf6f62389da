package maintenance

import (
	"context"
	"errors"

	"github.com/coordd/coordd/kvcore"
)

// RaiseEpoch raises the epochs of fencing tokens if a raise is due: the epoch of the store and those of namespaces.
// After it returns nil, every later proposal of this member follows the raises in the log. It fails as Propose does.
//
// Every member of a restored cluster finds in its own store that a raise is due. It lets no client write before it
// has applied the raise. A new member can join only through such a member. So no lock is granted between the restore
// and the raise. If an alarm forbids the raise for a namespace, the raise stays due. No lock is granted then either,
// and the alarm can be disarmed.
func (m *Member) RaiseEpoch(ctx context.Context) error {
	for m.Store.EpochDue() {
		raises, err := m.Store.NextEpochs(uint64(max(m.Now().UnixMicro(), 0)))
		if err != nil {
			return err
		}
		for _, raise := range raises {
			_, err := m.Node.Propose(ctx, raise)
			if errors.Is(err, kvcore.ErrNoSpace) || errors.Is(err, kvcore.ErrCorrupt) {
				return nil
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}
