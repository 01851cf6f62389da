package adapters

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/coordd/coordd/recipes"
)

// NewMetrics registers metrics of acquisitions, and returns the function for SessionOptions.Notify or Locker.Notify:
//
//	locker := recipes.Locker{Notify: new(NewMetrics(prometheus.DefaultRegisterer))}
//
// Names are labels: if your program makes them from data, such as "order/4711", shorten them here.
func NewMetrics(registerer prometheus.Registerer) func(recipes.Event) {
	metrics := promauto.With(registerer)
	events := metrics.NewCounterVec(prometheus.CounterOpts{
		Name: "recipes_events_total",
		Help: "Acquisitions that reached a state: waiting, holding, released, lost, busy, timeout, unavailable, failed or retrying.",
	}, []string{"kind", "name", "state"})
	waits := metrics.NewHistogramVec(prometheus.HistogramOpts{
		Name:    "recipes_acquire_duration_seconds",
		Help:    "Time until an acquisition was granted.",
		Buckets: prometheus.ExponentialBuckets(0.001, 4, 10),
	}, []string{"kind", "name"})
	return func(e recipes.Event) {
		name := strings.ToValidUTF8(e.Name, "?") // any other label would panic
		events.WithLabelValues(e.Kind, name, string(e.State)).Inc()
		if e.State == recipes.Holding {
			waits.WithLabelValues(e.Kind, name).Observe(e.After.Seconds())
		}
	}
}
