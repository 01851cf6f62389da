//go:build long

package locks

import (
	"context"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/recipes"
)

// startCampaign campaigns in an election, and sends the leadership once elected.
func startCampaign(t *testing.T, ctx context.Context, client *clientv3.Client, office string) <-chan *recipes.Leadership {
	t.Helper()
	session := harness.NewSession(t, client)
	elected := make(chan *recipes.Leadership, 1)
	go func() {
		l, err := recipes.NewElection(session, office, &recipes.ElectionOptions{EtcdLayout: true}).Campaign(ctx, "recipes")
		if err != nil {
			t.Errorf("campaign: %v", err)
		}
		elected <- l
	}()
	return elected
}

// TestElectionOutlivesTheClustersLeader kills the cluster's leader. The elected leader must stay, and the candidates
// must be elected in turn, whether they use the recipes or the election service.
func TestElectionOutlivesTheClustersLeader(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	killed, left := harness.SplitLeader(t, c)
	ctx := harness.Context(t)
	client := harness.NewClient(t, c.Endpoints()...)
	follower := harness.NewClient(t, left[0].ClientURL)
	service := v3electionpb.NewElectionClient(follower.ActiveConnection())

	first := <-startCampaign(t, ctx, client, "office")
	second := startCampaign(t, ctx, client, "office")
	harness.AwaitKeys(t, client, "office/", 2)
	lease := harness.GrantLease(t, follower, 600)
	third := make(chan *v3electionpb.CampaignResponse, 1)
	go func() {
		response, err := service.Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte("office"), Lease: int64(lease), Value: []byte("service")})
		if err != nil {
			t.Errorf("campaign through the election service: %v", err)
		}
		third <- response
	}()
	harness.AwaitKeys(t, client, "office/", 3)

	killed.Kill()
	if err := first.Verify(ctx); err != nil {
		t.Fatalf("the leadership ended when the cluster's leader was killed: %v", err)
	}
	select {
	case <-second:
		t.Fatal("two candidates lead at the same time")
	case <-third:
		t.Fatal("two candidates lead at the same time, one through the election service")
	default:
	}
	testenv.Must(t, first.Resign(ctx))
	next := <-second
	if next == nil {
		t.FailNow()
	}
	rises(t, first.Token(), next.Token())
	testenv.Must(t, next.Resign(ctx))
	last := <-third
	if last == nil {
		t.FailNow()
	}
	if last.GetLeader().GetRev() <= next.Revision() {
		t.Errorf("the last leader has revision %d, the one before it %d", last.GetLeader().GetRev(), next.Revision())
	}
	now, err := service.Leader(ctx, &v3electionpb.LeaderRequest{Name: []byte("office")})
	if err != nil || string(now.GetKv().GetValue()) != "service" {
		t.Errorf("the election service returns the leader %v, %v; want service", now, err)
	}
}
