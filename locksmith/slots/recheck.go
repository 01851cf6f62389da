package slots

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// SetRechecking sets Record.Rechecking. It returns [ErrNotHeld] if this grant has ended.
func (s *Slot) SetRechecking(ctx context.Context, isRechecking bool) error {
	t := s.group.begin(ctx, "recheck "+s.Record.ID)
	t.class = stopWrite
	return t.change(func() ([]clientv3.Op, error) {
		r, err := s.read(t)
		if err != nil || r.Rechecking == isRechecking {
			return nil, err
		}
		r.Rechecking = isRechecking
		return []clientv3.Op{putJSON(s.group.holderKey(r.ID), r.stored())}, nil
	})
}
