package coordd

import (
	"context"
	"fmt"
	"net/http"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/console"
	"github.com/coordd/coordd/coordd/httpapi"
	"github.com/coordd/coordd/coordd/keysv2"
	"github.com/coordd/coordd/coordd/rpc"
	"github.com/coordd/coordd/coordd/upkeep"
	"github.com/coordd/coordd/kvcore"
	"github.com/prometheus/client_golang/prometheus"
)

// storageVersion is the etcd release whose store layout the member uses.
const storageVersion = "3.7.0"

// handler returns the HTTP handler. Call it once: it registers metrics.
func (s *Server) handler() (http.Handler, error) {
	registry := s.registry()
	fleetLock, err := s.fleetLock(registry)
	if err != nil {
		return nil, err
	}
	gateway, err := httpapi.NewGateway(s.clients.rpc.Conn(), s.cfg.MaxRequestBytes, kvcore.MaxParts(s.cfg.MaxTxnOps), s.clients.rpc.ShareOf)
	if err != nil {
		return nil, fmt.Errorf("coordd: %w", err)
	}
	var page http.Handler
	if s.cfg.EnableConsole {
		page = console.New()
	}
	return httpapi.NewHandler(httpapi.Config{
		Node:           s.node,
		Store:          s.storage.store,
		Alarms:         s.storage.store.Alarms,
		ServerVersion:  rpc.Version,
		ClusterVersion: clusterVersion,
		StorageVersion: storageVersion,
		PeerURLs:       s.openPeerURLs,
		RequestTimeout: requestTimeout(&s.cfg),
		MaxLag:         s.maxLag(),
		CaughtUp:       s.ready,
		AwaitsVote:     s.awaitsVote,
		ShareOf:        s.clients.rpc.ShareOf,
		Gateway:        gateway,
		KeysV2:         s.keysV2(),
		FleetLock:      fleetLock,
		Console:        page,
		Reboots:        s.reboots(),
		Metrics:        registry,
		EnablePprof:    s.cfg.EnablePprof,
		Logger:         s.log,
	}), nil
}

// openPeerURLs returns the peer URLs that everybody may read: those of this member, or of an observer's sources. A proxy
// has none, because a second one would not keep to its namespace.
func (s *Server) openPeerURLs() []string {
	if s.cfg.observes() && s.cfg.ProxyURL == "" {
		return s.cfg.Observe
	}
	return s.peerURLs()
}

// registry returns the metrics of all parts of the member.
func (s *Server) registry() *prometheus.Registry {
	registry := httpapi.NewRegistry(s.node, s.storage.store, s.transport.ActiveSince, rpc.Version)
	registry.MustRegister(s.clients.rpc.Collectors()...)
	registry.MustRegister(upkeep.Collectors(s.quota, s.comparer, s.yielder, s.voters)...)
	registry.MustRegister(s.observerMetrics()...)
	registry.MustRegister(s.security.collectors()...)
	return registry
}

// keysV2 returns the handler of etcd's v2 API, or nil if it is disabled. It calls the member's own
// services.
func (s *Server) keysV2() http.Handler {
	if !s.cfg.EnableV2 {
		return nil
	}
	var lock keysv2.RebootLock
	if s.cfg.OpenRebootLock != nil {
		lock = s.cfg.OpenRebootLock(s.clients.rpc.InProcess("", false))
	}
	return keysv2.New(keysv2.Config{
		Conn:            s.clients.rpc.Conn(),
		Node:            s.node,
		Store:           s.storage.store,
		ClusterID:       s.storage.clusterID,
		MemberID:        s.storage.memberID,
		MaxRequestBytes: s.cfg.MaxRequestBytes,
		RequestTimeout:  requestTimeout(&s.cfg),
		Now:             time.Now,
		Stopping:        s.ctx.Done(),
		RebootLock:      lock,
		Permitted:       s.clients.rpc.Permitted,
		LogIn:           s.clients.rpc.LogIn,
		Reserve:         httpapi.Reserve,
	})
}

// Reboots gives the handler of /locksmith/ access to this member.
type Reboots struct {
	// Client has only KV. Each request has the permissions of the caller whose HTTP request context
	// it uses. The client's own context ends when the member stops.
	Client *clientv3.Client
	// User returns the user who makes the request of a context, "" if authentication is disabled.
	User func(context.Context) (string, error)
	// Changed returns a channel that gets a value when a key with this prefix changes. Call stop
	// afterwards, and Changed again for the next change.
	Changed func(prefix string) (changed <-chan struct{}, stop func(), err error)
}

// reboots returns the handler of /locksmith/, nil if the program has none.
func (s *Server) reboots() http.Handler {
	if s.cfg.OpenReboots == nil {
		return nil
	}
	client := s.clients.rpc.InProcess("", false)
	client.KV = clientv3.NewKVFromKVClient(pb.NewKVClient(s.clients.rpc.Conn()), client)
	next := s.cfg.OpenReboots(Reboots{Client: client, User: s.clients.rpc.User, Changed: s.changed})
	return httpapi.WithCaller(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(s.clients.rpc.LongCall(r.Context())))
	}))
}

// changed implements Reboots.Changed.
func (s *Server) changed(prefix string) (changed <-chan struct{}, stop func(), err error) {
	change := make(chan struct{}, 1)
	cursor, err := s.storage.store.Watch(kvcore.WatchOptions{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}, func() {
		select {
		case change <- struct{}{}:
		default:
		}
	})
	if err != nil {
		return nil, nil, fmt.Errorf("coordd: watch %q: %w", prefix, err)
	}
	return change, cursor.Close, nil
}
