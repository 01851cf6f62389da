package rollout

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Standstill says why an update did not advance. The monitor records it while the update runs. After the expiry nobody could tell
// anymore: the agents have stopped waiting, and the machine that was in their way may be back.
type Standstill struct {
	Why     string `json:"why"`
	IsStuck bool   `json:"stuck,omitempty"` // no machine could continue without an operator
	Done    int    `json:"done"`            // how many machines were done then; the standstill is over once there are more
}

func (s *Store) standstillKey(id string) string { return s.reports(id) + "standstill" }

// PutStandstill replaces the standstill of a rollout, unless the rollout has been deleted.
func (s *Store) PutStandstill(ctx context.Context, r *Rollout, standstill Standstill) error {
	_, err := s.commit(ctx, []clientv3.Cmp{exists(s.recordKey(r))}, clientv3.OpPut(s.standstillKey(r.ID), encode(standstill)))
	return err
}
