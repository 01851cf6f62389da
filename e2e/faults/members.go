package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// changeMembers adds a member as a learner, starts it, promotes it, and removes it.
func (l *Lab) changeMembers(ctx context.Context, _ *rand.Rand) {
	m, err := l.cluster.Prepare()
	if l.check(err); err != nil {
		return
	}
	defer l.cluster.Forget(m)
	s := &server{Member: m, lab: l}
	if l.add(ctx, s, l.client.MemberAddAsLearner) == nil { // these calls fail only when the run ends
		l.check(s.start())
		l.withID(ctx, s, func(ctx context.Context, id uint64) error {
			_, err := l.client.MemberPromote(ctx, id)
			if errors.Is(err, rpctypes.ErrMemberNotLearner) {
				return nil // an earlier attempt has promoted it
			}
			return err
		})
	}
	l.check(l.remove(s)) // also when the run ends: a member that stays would count for the quorum
}

// add adds a member unless an earlier attempt has added it.
func (l *Lab) add(ctx context.Context, m *server, add func(context.Context, []string) (*clientv3.MemberAddResponse, error)) error {
	return l.withID(ctx, m, func(ctx context.Context, id uint64) (err error) {
		if id == 0 {
			_, err = add(ctx, []string{m.PeerURL})
		}
		return err
	})
}

// remove removes a member, if it exists, and ends its process, which may already have ended.
func (l *Lab) remove(m *server) error {
	if m.Started() {
		m.expectEnd()
		defer m.Kill()
	}
	return l.withID(lasting(time.Minute), m, func(ctx context.Context, id uint64) (err error) {
		if id != 0 {
			_, err = l.client.MemberRemove(ctx, id)
		}
		return err
	})
}

// withID calls do with the ID of a member, or 0 if the cluster does not have it, until do succeeds.
func (l *Lab) withID(ctx context.Context, m *server, do func(ctx context.Context, id uint64) error) error {
	return insist(ctx, func(ctx context.Context) error {
		list, err := l.client.MemberList(ctx)
		if err != nil {
			return err
		}
		id := uint64(0)
		for _, other := range list.Members {
			if slices.Contains(other.PeerURLs, m.PeerURL) {
				id = other.ID
			}
		}
		return do(ctx, id)
	})
}
