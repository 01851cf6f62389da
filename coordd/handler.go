package coordd

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/console"
	"github.com/coordd/coordd/coordd/httpapi"
	"github.com/coordd/coordd/coordd/keysv2"
	"github.com/coordd/coordd/coordd/rpc"
	"github.com/coordd/coordd/kvcore"
)

// storageVersion is the etcd release whose store layout the member uses.
const storageVersion = "3.7.0"

// handler returns the HTTP handler. It shows the metrics of all parts, and those of the ports.
func (c *clients) handler(ctx context.Context, ofPorts []prometheus.Collector) (http.Handler, error) {
	registry := httpapi.NewRegistry(c.replica.Node, c.replica.Store, c.replica.Transport.ActiveSince, rpc.Version)
	registry.MustRegister(slices.Concat(c.rpc.Collectors(), c.replica.Collectors(), ofPorts)...)
	fleetLock, err := c.fleetLock(registry)
	if err != nil {
		return nil, err
	}
	gateway, err := httpapi.NewGateway(c.rpc.Conn(), c.cfg.MaxRequestBytes, kvcore.MaxParts(c.cfg.MaxTxnOps), c.rpc.ShareOf)
	if err != nil {
		return nil, fmt.Errorf("coordd: %w", err)
	}
	var page http.Handler
	if c.cfg.EnableConsole {
		page = console.New()
	}
	return httpapi.NewHandler(httpapi.Config{
		Node:           c.replica.Node,
		Store:          c.replica.Store,
		Alarms:         c.replica.Store.Alarms,
		ServerVersion:  rpc.Version,
		ClusterVersion: clusterVersion,
		StorageVersion: storageVersion,
		PeerURLs:       c.openPeerURLs,
		RequestTimeout: c.cfg.requestTimeout(),
		MaxLag:         c.maxLag(),
		CaughtUp:       c.replica.Ready(),
		AwaitsVote:     c.replica.AwaitsVote,
		ShareOf:        c.rpc.ShareOf,
		Gateway:        gateway,
		KeysV2:         c.keysV2(ctx),
		FleetLock:      fleetLock,
		Console:        page,
		Reboots:        c.reboots(),
		Metrics:        registry,
		EnablePprof:    c.cfg.EnablePprof,
		Logger:         c.replica.Logger,
	}), nil
}

// maxLag returns how long a linearizable read of a ready server may take.
func (c *clients) maxLag() time.Duration {
	if c.replica.Observes() {
		return c.cfg.ObserveMaxLag
	}
	return c.cfg.requestTimeout()
}

// openPeerURLs returns the peer URLs that everybody may read: those of this member, or of an observer's sources. A proxy
// has none, because a second one would not keep to its namespace.
func (c *clients) openPeerURLs() []string {
	if c.replica.Observes() && c.cfg.ProxyURL == "" {
		return c.replica.Observe
	}
	return c.replica.RecordedURLs()
}

// keysV2 returns the handler of etcd's v2 API, or nil if it is disabled. It calls the member's own
// services.
func (c *clients) keysV2(ctx context.Context) http.Handler {
	if !c.cfg.EnableV2 {
		return nil
	}
	var lock keysv2.RebootLock
	if c.cfg.OpenRebootLock != nil {
		lock = c.cfg.OpenRebootLock(c.rpc.InProcess("", false))
	}
	return keysv2.New(keysv2.Config{
		Conn:            c.rpc.Conn(),
		Node:            c.replica.Node,
		Store:           c.replica.Store,
		ClusterID:       c.replica.ClusterID,
		MemberID:        c.replica.MemberID,
		MaxRequestBytes: c.cfg.MaxRequestBytes,
		RequestTimeout:  c.cfg.requestTimeout(),
		Now:             time.Now,
		Stopping:        ctx.Done(),
		RebootLock:      lock,
		Permitted:       c.rpc.Permitted,
		LogIn:           c.rpc.LogIn,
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
func (c *clients) reboots() http.Handler {
	if c.cfg.OpenReboots == nil {
		return nil
	}
	client := c.rpc.InProcess("", false)
	client.KV = clientv3.NewKVFromKVClient(pb.NewKVClient(c.rpc.Conn()), client)
	next := c.cfg.OpenReboots(Reboots{Client: client, User: c.rpc.User, Changed: c.changed})
	return httpapi.WithCaller(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r.WithContext(c.rpc.LongCall(r.Context())))
	}))
}

// changed implements Reboots.Changed.
func (c *clients) changed(prefix string) (changed <-chan struct{}, stop func(), err error) {
	change := make(chan struct{}, 1)
	cursor := c.replica.Store.Watch(kvcore.WatchOptions{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}, func() {
		select {
		case change <- struct{}{}:
		default:
		}
	})
	return change, cursor.Close, nil
}
