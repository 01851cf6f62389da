// Package httpapi serves plain HTTP on a member's client port: health, version, metrics, profiles and the JSON gateway.
package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/coordd/coordd/coordd/internal/api/routes"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
)

// connKey is in the context of each request: net/http gives a handler its connection in no other way.
type connKey struct{}

// NewServer returns a server for any port of a member.
func NewServer(handler http.Handler, log *slog.Logger) *http.Server {
	return &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       5 * time.Minute,
		MaxHeaderBytes:    64 << 10,
		ConnContext:       func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) },
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug), // errors that clients cause
	}
}

// Config configures the handlers.
type Config struct {
	*rpc.Server
	PeerURLs      func() []string // returns the peer URLs that everybody may read
	MaxLag        time.Duration   // /readyz fails if a linearizable read takes longer
	AwaitsVote    func() string   // returns why a new machine is not ready, or ""
	OtherClusters func() []string // returns a sentence for each listed address that belongs to another cluster; nil without --join

	KeysV2        http.Handler // for /v2/; nil: not served
	FleetLock     http.Handler // for /fleetlock/; nil: not served
	Reboots       http.Handler // for /locksmith/; nil: not served
	Status        http.Handler // for /status/v1; nil: not served
	JSONBytes     int          // lowers the constant of that name; 0: does not
	EnableConsole bool
	EnablePprof   bool // serve profiles to anyone who can reach the port
}

// NewHandler returns the handler of /health, /livez, /readyz, /version, /metrics, /peer-urls, /v3/ and
// /coord.v1/. If enabled, it also serves /v2/, /fleetlock/, /locksmith/, /status/v1, /console/ and /debug/pprof/.
func NewHandler(cfg Config) http.Handler {
	mux := new(routes.Mux)
	cfg.Metrics.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	metrics := promhttp.InstrumentMetricHandler(cfg.Metrics, promhttp.HandlerFor(cfg.Metrics, promhttp.HandlerOpts{}))
	mux.Handle("/metrics", boundScrapes(metrics, cfg.ClientID))
	mux.Handle("/version", onlyGet(func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, "application/json", struct {
			Server  string `json:"etcdserver"` // some clients parse the first three numbers
			Cluster string `json:"etcdcluster"`
			Storage string `json:"storage"`
		}{rpc.Version, rpc.ClusterVersion + ".0", kvcore.StorageVersion})
	}))
	// A gRPC proxy has no user, and needs a member's peer URL to start.
	mux.Handle("/peer-urls", onlyGet(func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, "application/json", append([]string{}, cfg.PeerURLs()...)) // not null
	}))
	serveHealth(mux, cfg)
	limits := jsonLimits{
		memory: cmp.Or(cfg.JSONBytes, JSONBytes), maxBody: bodyFactor * cfg.MaxRequestBytes,
		refused: &cfg.RefusedForMemory, clientIDOf: cfg.ClientID,
	}
	gateway := markTLS(limits.bound(newGateway(cfg.Conn(), cfg.MaxRequestBytes, kvcore.MaxParts(cfg.MaxTxnOps))))
	mux.Handle("/v3/", adaptToPatroni(gateway))
	mux.Handle("/v3beta/", gateway)
	mux.Handle("/coord.v1/", tellRole(cfg.Server, boundUnacked(gateway)))
	if cfg.KeysV2 != nil {
		mux.Handle("/v2/", markTLS(limits.bound(cfg.KeysV2)))
	}
	if cfg.EnableConsole {
		serveConsole(mux, cfg, limits)
	}
	if cfg.Reboots != nil {
		mux.Handle("/locksmith/", limits.bound(boundBody(withCaller(cfg.Reboots, cfg.LongCall), rebootsBody, rebootsBody)))
	}
	if cfg.Status != nil {
		mux.Handle("/status/v1", limits.bound(onlyGet(withCaller(cfg.Status, cfg.LongCall).ServeHTTP)))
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

// markTLS tells the services whether a request has arrived over TLS.
func markTLS(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS != nil {
			r = r.WithContext(rpc.OverTLS(r.Context()))
		}
		next.ServeHTTP(w, r)
	})
}

// tellRole adds to each answer whether this member leads.
func tellRole(member *rpc.Server, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(coordv1.LeaderHeader, strconv.FormatBool(member.Node.Status().IsLeader()))
		next.ServeHTTP(w, r)
	})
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
