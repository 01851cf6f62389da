package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// changeMembers adds a member as a learner, starts it, promotes it, and removes it.
func (l *Testbed) changeMembers(ctx context.Context, _ *rand.Rand) {
	m, err := l.cluster.Prepare()
	if err != nil {
		l.check(err)
		return
	}
	defer l.cluster.Forget(m)
	s := &server{Member: m, testbed: l}
	if l.add(ctx, s, l.client.MemberAddAsLearner) == nil { // these calls fail only when the run ends
		l.check(s.start())
		_ = l.withID(ctx, s, func(t *experiment.T, id uint64) {
			_, err := l.client.MemberPromote(t, id)
			if !errors.Is(err, rpctypes.ErrMemberNotLearner) { // otherwise an earlier attempt has promoted it
				t.Check(err)
			}
		})
	}
	l.check(l.remove(s)) // also when the run ends: a member that stays would count for the quorum
}

// add adds a member unless an earlier attempt has added it.
func (l *Testbed) add(ctx context.Context, m *server, add func(context.Context, []string) (*clientv3.MemberAddResponse, error)) error {
	return l.withID(ctx, m, func(t *experiment.T, id uint64) {
		if id == 0 {
			must.Get(add(t, []string{m.PeerURL}))
		}
	})
}

// remove removes a member, if it exists, and ends its process, which may already have ended.
func (l *Testbed) remove(m *server) error {
	if m.Started() {
		m.expectEnd()
		defer m.Kill()
	}
	return l.withID(lasting(time.Minute), m, func(t *experiment.T, id uint64) {
		if id != 0 {
			must.Get(l.client.MemberRemove(t, id))
		}
	})
}

// withID calls do with the ID of a member, or 0 if the cluster does not have it, until do succeeds.
func (l *Testbed) withID(ctx context.Context, m *server, do func(t *experiment.T, id uint64)) error {
	return untilSuccess(ctx, func(t *experiment.T) {
		id := uint64(0)
		for _, other := range must.Get(l.client.MemberList(t)).Members {
			if slices.Contains(other.PeerURLs, m.PeerURL) {
				id = other.ID
			}
		}
		do(t, id)
	})
}
