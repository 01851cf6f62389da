// Package httpapi serves plain HTTP on a member's client port: health, version, metrics, profiles and
// the JSON gateway. Its listener lets gRPC and HTTP share that port, without net/http in the path of
// gRPC.
package httpapi

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/coordd/coordd/coordd/console"
	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/coordd/routes"
	"github.com/coordd/coordd/kvcore"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Config configures the handlers. KeysV2, FleetLock, Console and Reboots are optional.
type Config struct {
	Node           *raftnode.Node
	Store          *kvcore.Store
	Alarms         func() []*pb.AlarmMember // returns the active alarms
	ServerVersion  string                   // X.Y.Z
	ClusterVersion string                   // X.Y.0
	StorageVersion string                   // X.Y.0
	PeerURLs       func() []string          // returns the peer URLs that everybody may read
	RequestTimeout time.Duration
	MaxLag         time.Duration                // /readyz fails if a linearizable read takes longer
	CaughtUp       <-chan struct{}              // closed when the member has caught up with its cluster and serves clients
	AwaitsVote     func() bool                  // reports whether an observer is about to become a learner; nil: never
	ShareOf        func(context.Context) string // returns under which name the limits count a caller; "" is not counted
	Gateway        http.Handler                 // for /v3/ and /coord.v1/, from NewGateway
	KeysV2         http.Handler                 // for /v2/; nil: not served
	FleetLock      http.Handler                 // for /fleetlock/; nil: not served
	Console        http.Handler                 // for /console/; nil: not served
	Reboots        http.Handler                 // for /locksmith/; nil: not served
	Metrics        *prometheus.Registry
	EnablePprof    bool // serve profiles to anyone who can reach the port
	Logger         *slog.Logger
}

// NewHandler returns the handler of /health, /livez, /readyz, /version, /metrics, /peer-urls, /v3/ and
// /coord.v1/. If enabled, it also serves /v2/, /fleetlock/, /locksmith/, /console/ and /debug/pprof/.
func NewHandler(cfg Config) http.Handler {
	mux := new(routes.Mux)
	metrics := promhttp.InstrumentMetricHandler(cfg.Metrics, promhttp.HandlerFor(cfg.Metrics, promhttp.HandlerOpts{}))
	mux.Handle("/metrics", boundScrapes(metrics, cfg.ShareOf))
	mux.Handle("/version", onlyGet(func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, "application/json", struct {
			Server  string `json:"etcdserver"` // some clients parse the first three numbers
			Cluster string `json:"etcdcluster"`
			Storage string `json:"storage"`
		}{cfg.ServerVersion, cfg.ClusterVersion, cfg.StorageVersion})
	}))
	// A gRPC proxy has no user, and needs a member's peer URL to start.
	mux.Handle("/peer-urls", onlyGet(func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, "application/json", append([]string{}, cfg.PeerURLs()...)) // not null
	}))
	serveHealth(mux, cfg)
	mux.Handle("/v3/", cfg.Gateway)
	mux.Handle("/v3beta/", cfg.Gateway)
	mux.Handle("/coord.v1/", boundUnackedOf(cfg.Gateway))
	if cfg.KeysV2 != nil {
		mux.Handle("/v2/", boundJSON(cfg.KeysV2, cfg.ShareOf))
	}
	if cfg.Console != nil {
		mux.Handle("GET "+console.Path, cfg.Console)
		mux.Handle("/{$}", console.RedirectBrowsers(http.NotFoundHandler()))
	}
	if cfg.Reboots != nil {
		mux.Handle("/locksmith/", boundJSON(boundBody(cfg.Reboots, rebootsBody, rebootsBody), cfg.ShareOf))
	}
	if cfg.EnablePprof {
		mux.HandleFunc("/debug/pprof/", pprof.Index) // also serves the named profiles
		mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	if cfg.FleetLock != nil {
		return withFleetLock(mux, cfg.FleetLock)
	}
	return mux
}

// onlyGet rejects all other methods, even HEAD, as etcd does.
func onlyGet(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			w.Header().Set("Allow", http.MethodGet)
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		next(w, r)
	}
}

func writeJSON(w http.ResponseWriter, status int, contentType string, v any) {
	body, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("httpapi: marshal %T: %v", v, err))
	}
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(status)
	w.Write(body)
}
