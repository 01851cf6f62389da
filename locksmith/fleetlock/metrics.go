package fleetlock

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coordd/coordd/locksmith/slots"
)

const (
	scrapeTimeout  = time.Second // for the store, which may have no quorum
	maxShownGroups = 64          // values of the label group
)

// Collectors returns the handler's metrics: its requests, and the slots of the first 64
// configured groups, which are read at each scrape. The slots are missing if the store
// does not answer within a second.
func (h *Handler) Collectors() []prometheus.Collector {
	return []prometheus.Collector{h.requests, slotCollector{h}}
}

type slotCollector struct{ *Handler }

var gauges = []*prometheus.Desc{
	newDesc("held", "Reboot slots in use."),
	newDesc("max", "Reboot slots in total."),
	newDesc("waiting", "Machines waiting for a slot."),
	newDesc("failed", "Machines that were not healthy in time after their reboot."),
	newDesc("paused", "Whether the group or the cluster is paused: 1 or 0."),
	newDesc("oldest_timestamp_seconds", "When the oldest slot in use was taken, in seconds since 1970; 0 without one."),
}

func newDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("locksmith_slots_"+name, help, []string{"group"}, nil)
}

// valuesOf returns the values of the gauges.
func valuesOf(s *slots.State) []int64 {
	var failed, paused, oldest int64
	for i, r := range s.Holders {
		if r.Failed != "" {
			failed++
		}
		if since := r.Since.Unix(); i == 0 || since < oldest {
			oldest = since
		}
	}
	if s.Pause != nil {
		paused = 1
	}
	return []int64{int64(len(s.Holders)), int64(s.Max), int64(s.Waiting), failed, paused, oldest}
}

// Describe sends the descriptions of all gauges.
func (c slotCollector) Describe(out chan<- *prometheus.Desc) {
	for _, desc := range gauges {
		out <- desc
	}
}

// Collect reads the groups one after another, all within scrapeTimeout.
func (c slotCollector) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()
	names := slices.Compact(slices.Sorted(slices.Values(c.Groups)))
	names = slices.DeleteFunc(names, func(name string) bool { return name == AnyGroup })
	for _, name := range names[:min(len(names), maxShownGroups)] {
		group, _ := slots.NewGroup(c.Client, c.Prefix, name) // New has checked the name
		state, err := group.State(ctx)
		if err != nil {
			c.Logger.Debug("cannot read slots for the metrics", "group", name, "error", err)
			return
		}
		for i, value := range valuesOf(state) {
			out <- prometheus.MustNewConstMetric(gauges[i], prometheus.GaugeValue, float64(value), name)
		}
	}
}
