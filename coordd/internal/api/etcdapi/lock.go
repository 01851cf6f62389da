package etcdapi

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/retry"
)

// Lock uses the mutex of recipes. Its keys in etcd's layout are the same as etcd's.
func (s *Services) Lock(ctx context.Context, r *v3lockpb.LockRequest) (response *v3lockpb.LockResponse, err error) {
	err = s.acquire(ctx, r.GetLease(), r.GetName(), func(ctx context.Context, session *recipes.Session) error {
		options := recipes.MutexOptions{EtcdLayout: true, Reason: "lock service, for " + AddressOf(ctx)}
		hold, err := recipes.InPermittedLayout(func(layout recipes.Layout) (*recipes.Hold, error) {
			return recipes.NewMutex(session, string(r.GetName()), layout.Mutex(options)).Lock(ctx)
		}, recipes.LayoutEtcd)
		if err == nil {
			response = &v3lockpb.LockResponse{Header: hold.Header(), Key: []byte(hold.Key())}
		}
		return err
	})
	return response, err
}

// Unlock deletes the key of a lock, even if another client holds it, as etcd does. It also deletes the holder's key
// in the layout of recipes, if the caller has the permission.
func (s *Services) Unlock(ctx context.Context, r *v3lockpb.UnlockRequest) (*v3lockpb.UnlockResponse, error) {
	release := &pb.TxnRequest{}
	for i, key := range admin.EtcdLockKeys(string(r.GetKey())) {
		request := &pb.DeleteRangeRequest{Key: []byte(key)}
		if i > 0 {
			request.RangeEnd = []byte(clientv3.GetPrefixRangeEnd(key))
		}
		release.Success = append(release.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: request}})
	}
	response, err := rpc.Propose[*pb.TxnResponse](ctx, s.Server, release)
	if errors.Is(err, auth.ErrDenied) {
		release.Success = release.Success[:1]
		response, err = rpc.Propose[*pb.TxnResponse](ctx, s.Server, release)
	}
	return &v3lockpb.UnlockResponse{Header: response.GetHeader()}, err
}

// etcdLayout puts the keys of this service's elections where etcd puts them.
var etcdLayout = &recipes.ElectionOptions{EtcdLayout: true}

func (s *Services) Campaign(ctx context.Context, r *v3electionpb.CampaignRequest) (response *v3electionpb.CampaignResponse, err error) {
	err = s.acquire(ctx, r.GetLease(), r.GetName(), func(ctx context.Context, session *recipes.Session) error {
		l, err := recipes.NewElection(session, string(r.GetName()), etcdLayout).Campaign(ctx, string(r.GetValue()))
		if err == nil {
			response = &v3electionpb.CampaignResponse{
				Header: l.Header(),
				Leader: &v3electionpb.LeaderKey{Name: r.GetName(), Key: []byte(l.Key()), Rev: l.Revision(), Lease: int64(session.Lease())},
			}
		}
		return err
	})
	return response, err
}

// lead calls f with the leadership that the request describes, and returns its header. If the request has no lease, the key
// keeps its own: without a lease, the leadership would not end when the leader fails.
func (s *Services) lead(ctx context.Context, leader *v3electionpb.LeaderKey, f func(*recipes.Leadership, context.Context) error) (*pb.ResponseHeader, error) {
	if leader == nil {
		return nil, status.Error(codes.Unknown, `"leader" field must be provided`)
	}
	var header *pb.ResponseHeader
	err := s.WithSession(ctx, leader.GetLease(), func(ctx context.Context, session *recipes.Session) error {
		l := recipes.NewElection(session, string(leader.GetName()), etcdLayout).Resume(string(leader.GetKey()), leader.GetRev())
		defer func() { header = l.Header() }()
		return f(l, ctx)
	})
	return header, err
}

func (s *Services) Proclaim(ctx context.Context, r *v3electionpb.ProclaimRequest) (*v3electionpb.ProclaimResponse, error) {
	proclaim := func(l *recipes.Leadership, ctx context.Context) error { return l.Proclaim(ctx, string(r.GetValue())) }
	header, err := s.lead(ctx, r.GetLeader(), proclaim)
	return &v3electionpb.ProclaimResponse{Header: header}, err
}

// Resign ends the leadership. It succeeds if the leadership has already ended.
func (s *Services) Resign(ctx context.Context, r *v3electionpb.ResignRequest) (*v3electionpb.ResignResponse, error) {
	header, err := s.lead(ctx, r.GetLeader(), (*recipes.Leadership).Resign)
	if errors.Is(err, recipes.ErrLost) {
		err = nil
	}
	return &v3electionpb.ResignResponse{Header: header}, err
}

func (s *Services) Leader(ctx context.Context, r *v3electionpb.LeaderRequest) (response *v3electionpb.LeaderResponse, err error) {
	err = s.WithSession(ctx, 0, func(ctx context.Context, session *recipes.Session) error {
		now, err := recipes.NewElection(session, string(r.GetName()), etcdLayout).Leader(ctx)
		response = &v3electionpb.LeaderResponse{Header: now.Header, Kv: now.KV}
		return err
	})
	return response, err
}

// Observe sends each leader and each value that it proclaims. It does not report that an election has no leader.
func (s *Services) Observe(r *v3electionpb.LeaderRequest, stream v3electionpb.Election_ObserveServer) error {
	return s.WithSession(stream.Context(), 0, func(ctx context.Context, session *recipes.Session) error {
		for now, err := range recipes.NewElection(session, string(r.GetName()), etcdLayout).Observe(ctx) {
			if err == nil && now.KV != nil {
				err = stream.Send(&v3electionpb.LeaderResponse{Header: now.Header, Kv: now.KV})
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// WithSession calls f with a recipes session that uses the caller's lease and identity. The caller keeps the lease alive.
// f's context also ends when the server stops.
func (s *Services) WithSession(ctx context.Context, lease int64, f func(context.Context, *recipes.Session) error) error {
	ctx, cancel := context.WithCancelCause(s.LongCall(ctx))
	defer cancel(nil)
	defer context.AfterFunc(s.Stopping, func() { cancel(raftnode.ErrStopped) })()
	client, _ := s.ClientFor(ctx)
	defer client.Close()
	session := recipes.AttachSession(ctx, client, clientv3.LeaseID(lease))
	defer session.Close()
	return rpc.WithCause(ctx, f(ctx, session))
}

const (
	// sessionTTLSeconds is the TTL of the lease for a lock or a leadership whose caller gives no lease, as in etcd.
	sessionTTLSeconds = 60
	// renewalInterval leaves time for another renewal if one fails.
	renewalInterval = sessionTTLSeconds * time.Second / 3
)

// acquire is session for calls that acquire something. If the caller gives no lease, acquire grants one and renews it
// until f returns. If f succeeds, the lease then has its full TTL. If f fails, acquire revokes the lease. It grants
// no lease if the caller may not write the key that f would create under name in etcd's layout.
func (s *Services) acquire(ctx context.Context, lease int64, name []byte, f func(context.Context, *recipes.Session) error) error {
	if rpc.RequiresLeader(ctx) { // otherwise the caller waits on, as with etcd
		var cancel context.CancelFunc
		ctx, cancel = s.UntilStalled(ctx)
		defer cancel()
	}
	if lease != 0 {
		return s.WithSession(ctx, lease, f)
	}
	lease = rand.Int64N(math.MaxInt64) + 1
	if err := s.CheckWrite(ctx, &pb.PutRequest{Key: fmt.Appendf(nil, "%s/%x", name, lease)}); err != nil {
		return err
	}
	await := context.WithoutCancel(ctx) // a lease with an unknown grant would remain until its TTL ends
	if _, err := s.LeaseGrant(await, &pb.LeaseGrantRequest{ID: lease, TTL: sessionTTLSeconds}); err != nil {
		return err
	}
	err := s.WithSession(ctx, lease, func(ctx context.Context, session *recipes.Session) error {
		begin := s.Now()
		go func() { // ends with the session's context
			for retry.Sleep(ctx, renewalInterval) {
				_ = s.renew(ctx, lease) // if the lease is lost, its key is deleted, and f notices that
			}
		}()
		if err := f(ctx, session); err != nil || s.Now().Sub(begin) < renewalInterval {
			return err
		}
		return s.renew(ctx, lease)
	})
	if err != nil {
		if _, failure := s.LeaseRevoke(await, &pb.LeaseRevokeRequest{ID: lease}); failure != nil {
			s.Logger.Warn("cannot revoke the lease; it will expire", "lease", lease, "error", failure)
		}
	}
	return err
}

func (s *Services) renew(ctx context.Context, id int64) error {
	response, err := s.KeepAlive(ctx, &pb.LeaseKeepAliveRequest{ID: id})
	if err == nil && response.TTL == 0 {
		err = recipes.ErrLost
	}
	return err
}

// AddressOf returns where the caller is, for lists of holders and waiters.
func AddressOf(ctx context.Context) string {
	if from := metadata.ValueFromIncomingContext(ctx, "x-forwarded-for"); len(from) > 0 { // through a gateway
		return from[0][:min(len(from[0]), recipes.MaxIdentityBytes)]
	}
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		return p.Addr.String()
	}
	return "unknown"
}
