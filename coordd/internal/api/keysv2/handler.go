// Package keysv2 serves etcd's v2 API for programs that need it: a tree of nodes under /v2/keys, and
// members, users and statistics. It has no store of its own. Nodes are keys below Root in the v3 key
// space, indexes are revisions, and TTLs are leases. Each write is one v3 transaction. The v3 permissions
// for a node's key also apply here. Reference: etcd 3.4 with --enable-v2.
package keysv2

import (
	"context"
	"expvar"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/routes"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
)

// Config configures a Handler. Every field except RebootLock is required.
type Config struct {
	Conn            grpc.ClientConnInterface // to the member's own v3 services
	Node            *raftnode.Node
	Store           *kvcore.Store
	ClusterID       uint64
	MemberID        uint64
	MaxRequestBytes int           // of a request's body
	RequestTimeout  time.Duration // for all requests except watches
	Now             func() time.Time
	Stopping        <-chan struct{} // closed when watches must end
	RebootLock      RebootLock

	// Permitted calls do if the caller of ctx may make every request in needs. The context that do gets
	// needs no further permission for calls over Conn. Permitted may call do more than once.
	Permitted func(ctx context.Context, needs []proto.Message, do func(context.Context) error) error
	// LogIn returns a context for calls over Conn as the user with this password.
	LogIn func(ctx context.Context, user, password string) (context.Context, error)
	// Reserve reserves memory for a listing of this size until it is sent, and limits how long the client may take to
	// read it.
	Reserve func(w http.ResponseWriter, size int) error
}

// Handler serves /v2/. Its methods may be called concurrently.
type Handler struct {
	cfg     Config
	kv      pb.KVClient
	leases  pb.LeaseClient
	cluster pb.ClusterClient
	auth    pb.AuthClient
	started time.Time
	stats   *expvar.Map
	mux     routes.Mux

	turn     *semaphore.Weighted // one request at a time changes a semaphore, or updates all for watchers
	mirrored int64               // all semaphore nodes are at least as new as this revision; guarded by turn
}

// New returns a Handler.
func New(cfg Config) *Handler {
	h := &Handler{
		cfg:     cfg,
		kv:      pb.NewKVClient(cfg.Conn),
		leases:  pb.NewLeaseClient(cfg.Conn),
		cluster: pb.NewClusterClient(cfg.Conn),
		auth:    pb.NewAuthClient(cfg.Conn),
		started: cfg.Now(),
		stats:   newStats(),
		turn:    semaphore.NewWeighted(1),
	}
	h.mux.HandleFunc(Root, h.serveKeys)
	h.mux.HandleFunc(Root+"/", h.serveKeys)
	h.mux.HandleFunc("/v2/members", h.serveMembers)
	h.mux.HandleFunc("/v2/members/", h.serveMembers)
	h.mux.HandleFunc("GET /v2/machines", h.plain(nil, h.machines))
	h.mux.HandleFunc("GET /v2/stats/{of}", h.plain(nil, h.answerStats))
	h.routeAuth()
	return h
}

// Patterns returns the served paths as patterns of http.ServeMux.
func (h *Handler) Patterns() []string { return h.mux.Patterns() }

func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Etcd-Cluster-Id", strconv.FormatUint(h.cfg.ClusterID, 16))
	h.mux.ServeHTTP(w, r)
}

// allow reports whether the request has one of the methods, and answers it if not.
func allow(w http.ResponseWriter, r *http.Request, methods ...string) bool {
	if slices.Contains(methods, r.Method) {
		return true
	}
	w.Header().Set("Allow", strings.Join(methods, ","))
	http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
	return false
}

// asUser returns a context for v3 calls as the user of a request.
func (h *Handler) asUser(r *http.Request) (context.Context, error) {
	ip, _, _ := net.SplitHostPort(r.RemoteAddr) // "" for a local socket
	ctx := metadata.NewIncomingContext(r.Context(), metadata.Pairs("x-forwarded-for", ip))
	if name, password, ok := r.BasicAuth(); ok {
		return h.cfg.LogIn(ctx, name, password)
	}
	return ctx, nil
}
