package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/api/routes"
	"github.com/coordd/coordd/coordd/internal/cluster/identity"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
)

// healthHandler answers health checks. Its metrics have etcd's names.
type healthHandler struct {
	Config
	healthy, unhealthy prometheus.Counter     // answers of /health
	last               *prometheus.GaugeVec   // 1 or 0 by type and name
	checked            *prometheus.CounterVec // by type, name and status
}

func serveHealth(mux *routes.Mux, cfg Config) {
	in := promauto.With(cfg.Metrics)
	h := &healthHandler{
		Config:    cfg,
		healthy:   in.NewCounter(prometheus.CounterOpts{Name: "etcd_server_health_success", Help: "Total number of successful checks of /health."}),
		unhealthy: in.NewCounter(prometheus.CounterOpts{Name: "etcd_server_health_failures", Help: "Total number of failed checks of /health."}),
		last: in.NewGaugeVec(prometheus.GaugeOpts{Name: "etcd_server_healthcheck",
			Help: "Whether a check of /livez or /readyz passed the last time: 1 or 0."}, []string{"type", "name"}),
		checked: in.NewCounterVec(prometheus.CounterOpts{Name: "etcd_server_healthchecks_total",
			Help: "Total number of checks for /livez and /readyz."}, []string{"type", "name", "status"}),
	}
	mux.Handle("/health", onlyGet(h.serve))
	h.serveChecks(mux, "livez", []check{{"serializable_read", h.readHere}})
	ready := []check{
		{"data_corruption", h.sound},
		{"serializable_read", h.readHere},
		{"linearizable_read", func(ctx context.Context) error { return h.readEverywhere(ctx, h.MaxLag) }},
		{"non_learner", h.votes},
	}
	if h.OtherClusters != nil {
		ready = append(ready, check{"one_cluster", h.oneCluster})
	}
	h.serveChecks(mux, "readyz", ready)
}

// serve answers load balancers and container probes. With serializable=true it checks only
// this member, otherwise the cluster as this member sees it. A parameter such as
// exclude=NOSPACE ignores that alarm.
func (h *healthHandler) serve(w http.ResponseWriter, r *http.Request) {
	answer := struct {
		Health string `json:"health"`
		Reason string `json:"reason"`
	}{Health: "true"}
	status := http.StatusOK
	query := r.URL.Query()
	if answer.Reason = h.reason(r.Context(), query["exclude"], query.Get("serializable") == "true"); answer.Reason == "" {
		h.healthy.Inc()
	} else {
		h.unhealthy.Inc()
		answer.Health, status = "false", http.StatusServiceUnavailable
		h.Logger.Warn("health is false", "reason", answer.Reason)
	}
	// etcd sends text/plain, although the body is JSON.
	writeJSON(w, status, "text/plain; charset=utf-8", answer)
}

func (h *healthHandler) reason(ctx context.Context, excluded []string, serializable bool) string {
	for _, a := range h.Store.Alarms() {
		if name := a.GetAlarm().String(); !slices.Contains(excluded, name) {
			return "ALARM " + name
		}
	}
	var err error
	switch {
	case serializable:
		err = h.readHere(ctx)
	case h.Node.Status().Leader == 0:
		return "RAFT NO LEADER"
	default:
		err = h.readEverywhere(ctx, h.RequestTimeout)
	}
	if err != nil {
		return "RANGE ERROR:" + err.Error()
	}
	if serializable {
		return ""
	}
	return strings.Join(h.Unfit(), "; ")
}

type check struct {
	name string
	run  func(context.Context) error
}

func (h *healthHandler) sound(context.Context) error {
	if slices.ContainsFunc(h.Store.Alarms(), func(a *pb.AlarmMember) bool { return a.GetAlarm() == pb.AlarmType_CORRUPT }) {
		return errors.New("alarm activated: CORRUPT")
	}
	return nil
}

// votes checks that this machine has its vote, if it is meant to have one.
func (h *healthHandler) votes(context.Context) error {
	if h.Node.Status().Learner {
		return errors.New("not supported for learner") // etcd's text, which operators search for
	}
	if why := h.AwaitsVote(); why != "" {
		return errors.New(why)
	}
	return nil
}

// oneCluster checks that no address of --join belongs to another cluster.
func (h *healthHandler) oneCluster(context.Context) error {
	if others := h.OtherClusters(); len(others) > 0 {
		return errors.New(strings.Join(others, "; ") + "; " + identity.TwoClustersAdvice)
	}
	return nil
}

func (h *healthHandler) readHere(ctx context.Context) error {
	_, err := h.Store.Range(ctx, &pb.RangeRequest{Key: []byte{0}, Limit: 1, KeysOnly: true})
	return err
}

// readEverywhere checks that this server can reach the newest entry of its cluster in time.
func (h *healthHandler) readEverywhere(ctx context.Context, timeout time.Duration) error {
	if h.Node.Status().Leader == 0 {
		return raftnode.ErrNoLeader
	}
	select {
	case <-h.CaughtUp:
	default:
		return errors.New("this member has not caught up with the cluster yet")
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return h.Node.ReadIndex(ctx)
}

// serveChecks serves all checks of a kind at one path, and each check at a path below it. The parameter exclude omits a
// check. An unknown name is not an error, because the probe may be written for another release.
func (h *healthHandler) serveChecks(mux *routes.Mux, kind string, checks []check) {
	mux.Handle("/"+kind, onlyGet(func(w http.ResponseWriter, r *http.Request) {
		excluded := r.URL.Query()["exclude"]
		left := slices.DeleteFunc(slices.Clone(checks), func(c check) bool { return slices.Contains(excluded, c.name) })
		if len(left)+len(excluded) > len(checks) { // only at debug level, because any client can cause these lines
			h.Logger.Debug("ignoring unknown health checks in exclude", "names", excluded)
		}
		h.answer(w, r, kind, left)
	}))
	for _, c := range checks {
		mux.Handle("/"+kind+"/"+c.name, onlyGet(func(w http.ResponseWriter, r *http.Request) { h.answer(w, r, kind, []check{c}) }))
	}
}

// answer runs the checks. If all pass, it answers 200 and ok, with a line per check if the
// request has the parameter verbose. Otherwise it answers 503 with the lines.
func (h *healthHandler) answer(w http.ResponseWriter, r *http.Request, kind string, checks []check) {
	var lines strings.Builder
	healthy := true
	for _, c := range checks {
		passed, status := 1.0, "success"
		if err := c.run(r.Context()); err != nil {
			passed, status, healthy = 0, "error", false
			fmt.Fprintf(&lines, "[-]%s failed: %v\n", c.name, err)
		} else {
			fmt.Fprintf(&lines, "[+]%s ok\n", c.name)
		}
		h.last.WithLabelValues(kind, c.name).Set(passed)
		h.checked.WithLabelValues(kind, c.name, status).Inc()
	}
	if !healthy {
		h.Logger.Warn("health checks failed", "type", kind, "checks", lines.String())
		http.Error(w, lines.String(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if r.URL.Query().Has("verbose") {
		fmt.Fprint(w, lines.String())
	}
	fmt.Fprint(w, "ok\n")
}
