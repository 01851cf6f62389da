package health

import (
	"context"
	"encoding/json"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
)

// NewHandler returns the handler of GET /status/v1 for a member. Calls on conn have the permissions of the HTTP request's caller.
// The status is 200 for every report, whatever its state, and 401 without a valid login.
func NewHandler(conn grpc.ClientConnInterface) http.Handler {
	client := clientv3.NewCtxClient(context.Background())
	client.KV = clientv3.NewKVFromKVClient(pb.NewKVClient(conn), client)
	client.Lease = clientv3.NewLeaseFromLeaseClient(pb.NewLeaseClient(conn), client, DefaultTimeout)
	client.Cluster = clientv3.NewClusterFromClusterClient(pb.NewClusterClient(conn), client)
	client.Auth = clientv3.NewAuthFromAuthClient(pb.NewAuthClient(conn), client)
	cluster := Cluster{
		Endpoints: []string{"this member"}, LocksmithPrefix: reserved.Locksmith, InPod: InPod(),
		Connect: func(context.Context, string, bool) (Connection, error) { return Connection{client, conn}, nil },
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), DefaultTimeout)
		defer cancel()
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		report, err := Check(ctx, cluster)
		if err != nil {
			w.WriteHeader(http.StatusUnauthorized)
			_ = json.NewEncoder(w).Encode(refusal{codes.Unauthenticated, storeerr.Status(err).Message()}) // the client may have left
			return
		}
		_ = json.NewEncoder(w).Encode(report) // the client may have left
	})
}

// refusal has the form of the JSON gateway's errors.
type refusal struct {
	Code    codes.Code `json:"code"`
	Message string     `json:"message"`
}
