package fleetlock

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coordd/coordd/locksmith/slots"
)

const maxShownGroups = 64 // configured groups that have metrics

// Collectors returns the handler's metrics: its requests, and those of [slots.NewCollector] for the first 64
// configured groups. With AnyGroup they are those of [slots.NewFleetCollector].
func (h *Handler) Collectors() []prometheus.Collector {
	var groups []*slots.Group
	for _, name := range slices.Compact(slices.Sorted(slices.Values(h.Groups))) {
		if name != AnyGroup && len(groups) < maxShownGroups {
			group, _ := slots.NewGroup(h.Client, h.Prefix, name) // New has checked the name
			groups = append(groups, group)
		}
	}
	if slices.Contains(h.Groups, AnyGroup) {
		return []prometheus.Collector{h.requests, slots.NewFleetCollector(slots.NewFleet(h.Client, h.Prefix), groups...)}
	}
	return []prometheus.Collector{h.requests, slots.NewCollector(groups...)}
}
