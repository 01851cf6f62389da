//go:build long

package upgrade

import (
	"context"
	"errors"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// TestRenewalsBesideTheLastRelease renews leases at each member, under a leader of the last release and under an upgraded one.
func TestRenewalsBesideTheLastRelease(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Program: harness.Released, Size: 3})
	harness.Upgrade(t, c.Members[0])
	var clients []*clientv3.Client
	for _, m := range c.Members {
		clients = append(clients, harness.NewClient(t, m.ClientURL))
	}

	const ttlSeconds, missing = 3600, 7
	lease := harness.GrantLease(t, clients[0], ttlSeconds)
	for _, leader := range slices.Backward(c.Members[:2]) {
		makeLeader(t, c, leader)
		for i, client := range clients {
			renewed := harness.Retry(t, func(ctx context.Context) (*clientv3.LeaseKeepAliveResponse, error) {
				response, err := client.KeepAliveOnce(ctx, lease)
				if errors.Is(err, rpctypes.ErrLeaseNotFound) {
					t.Fatalf("under %s, member %d says that a live lease is gone", leader.Name, i)
				}
				return response, err
			})
			if renewed.TTL != ttlSeconds {
				t.Errorf("under %s, member %d has renewed the lease for %d s", leader.Name, i, renewed.TTL)
			}

			harness.Await(t, "a member does not say that a lease is missing", func() bool {
				_, err := client.KeepAliveOnce(harness.Context(t), missing)
				return errors.Is(err, rpctypes.ErrLeaseNotFound)
			})
		}
	}
}

func makeLeader(t *testing.T, c *cluster.Cluster, m *cluster.Member) {
	client := harness.NewClient(t, m.ClientURL)
	harness.Await(t, m.Name+" does not become the leader", func() bool {
		leader, _ := harness.SplitLeader(t, c)
		if status, err := client.Status(harness.Context(t), m.ClientURL); err == nil && leader != m {
			_, _ = harness.NewClient(t, leader.ClientURL).MoveLeader(harness.Context(t), status.Header.MemberId) // the next look tells
		}
		return leader == m
	})
}
