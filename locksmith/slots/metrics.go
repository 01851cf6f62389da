package slots

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/line"
)

// The Prometheus metrics of slots are read from the store at each scrape, so every agent and FleetLock server reports the same.

const (
	scrapeTimeout  = time.Second // for the store, which may have no quorum
	maxMarksShown  = 100         // missing machines that a scrape reads, of its group and of all
	maxGroupsShown = 64          // of a fleet: clients may create any number
)

// NewCollector returns the metrics of groups, which it reads at each scrape. They are left out if the store does not answer within
// a second. A restart counts in its own group and in that of its machine.
//
// It also reports up to 100 missing machines of other groups, because such a group may have no agent left to report them.
func NewCollector(groups ...*Group) prometheus.Collector { return NewFleetCollector(nil, groups...) }

// NewFleetCollector is NewCollector that adds the groups of the fleet that have a holder, a policy or a standing at the time of
// the scrape, up to 64 groups in all. A nil fleet adds none.
func NewFleetCollector(fleet *Scope, groups ...*Group) prometheus.Collector {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, []string{"group"}, nil)
	}
	return &collector{
		groups: groups, fleet: fleet,
		gauges: []*prometheus.Desc{
			desc("locksmith_slots_held", "Reboot slots in use."),
			desc("locksmith_slots_max", "Reboot slots in total."),
			desc("locksmith_slots_waiting", "Machines waiting for a slot."),
			desc("locksmith_slots_failed", "Machines that were not healthy in time after their reboot."),
			desc("locksmith_slots_paused", "Whether the group or the cluster is paused: 1 or 0."),
			desc("locksmith_slots_oldest_timestamp_seconds", "When the oldest slot in use was taken, in seconds since 1970; 0 without one."),
		},
		missing: desc("locksmith_machines_missing", "Listed machines without a slot whose agent does not respond."),
		toForget: prometheus.NewDesc("locksmith_missing_machine_info",
			"The first missing machine of a group, and the command that forgets it. The value is 1.",
			[]string{"group", "machine", "forget_command"}, nil),
	}
}

type collector struct {
	groups   []*Group
	fleet    *Scope             // whose groups are added; may be nil
	gauges   []*prometheus.Desc // in the order of valuesOf
	missing  *prometheus.Desc
	toForget *prometheus.Desc // names only one machine of each group, because every agent exports these series
}

// missingMachines is what a scrape knows of the missing machines of a group.
type missingMachines struct {
	count int64
	some  []*Absence // the first of them, with only the group, id and host name that the keys of their marks have
}

// Describe sends the descriptions of all gauges.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, desc := range c.gauges {
		out <- desc
	}
	out <- c.missing
	out <- c.toForget
}

// Collect reads the groups one after another, all within scrapeTimeout.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), scrapeTimeout)
	defer cancel()

	missing := map[string]missingMachines{}
	for _, g := range c.shown(ctx) {
		values, err := g.measure(ctx, missing)
		if err != nil {
			break
		}
		for i, value := range values {
			out <- prometheus.MustNewConstMetric(c.gauges[i], prometheus.GaugeValue, float64(value), g.group)
		}
	}

	for group, m := range missing {
		out <- prometheus.MustNewConstMetric(c.missing, prometheus.GaugeValue, float64(m.count), group)
		if len(m.some) > 0 {
			noteNamesakes(m.some)
			r := m.some[0].Obstacle()
			out <- prometheus.MustNewConstMetric(c.toForget, prometheus.GaugeValue, 1, group, line.Printable(r.Name()), r.ForgetCommand())
		}
	}
}

// shown returns the groups of a scrape.
func (c *collector) shown(ctx context.Context) []*Group {
	if c.fleet == nil {
		return c.groups
	}
	groups := slices.Clone(c.groups)
	for _, part := range []string{holders, termsOfGroups} {
		prefix := c.fleet.prefix + part
		found, _ := c.fleet.begin(ctx, "list groups").list( // after an error, the groups cannot be read either
			clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(snapshotPage)))
		for _, kv := range found.GetKvs() {
			name, ok := groupIn(kv.Key, prefix)
			isNew := ok && !slices.ContainsFunc(groups, func(g *Group) bool { return g.group == name })
			if isNew && len(groups) < maxGroupsShown {
				groups = append(groups, c.fleet.sibling(name))
			}
		}
	}
	return groups
}

// measure returns the values of the group's gauges, and adds the missing machines of this and other groups to missing. Every agent
// calls it at each scrape, so it must be cheap: it only counts the queue, and reads the keys of the marks instead of the list.
func (g *Group) measure(ctx context.Context, missing map[string]missingMachines) ([]int64, error) {
	found, _, err := g.begin(ctx, "read metrics").read(slices.Concat([]clientv3.Op{
		g.count(queues),
		clientv3.OpGet(g.keysOf(missingMarks), clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(maxMarksShown)),
		clientv3.OpGet(g.prefix+missingMarks, clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(maxMarksShown)),
		clientv3.OpGet(g.allHolders(), clientv3.WithPrefix()),
	}, g.Fleet.gets(), g.gets())...)
	if err != nil {
		return nil, err
	}
	waiting, own, marks, s := found[0].Count, found[1], found[2].Kvs, newSnapshot(0).add(g.prefix, found[3:]...)

	// At most maxMarksShown marks of the fleet were read, so the counts of other groups may be too low, and the highest one seen is
	// kept. The count of g itself is exact.
	for group, some := range g.markedIn(marks) {
		if count := int64(len(some)); count > missing[group].count {
			missing[group] = missingMachines{count, some}
		}
	}
	missing[g.group] = missingMachines{own.Count, g.markedIn(own.Kvs)[g.group]}
	return valuesOf(s, g.group, waiting), nil
}

// markedIn returns the machines that the keys of some marks name, by group.
func (g *Group) markedIn(marks []*mvccpb.KeyValue) map[string][]*Absence {
	found := map[string][]*Absence{}
	for _, kv := range marks {
		m := &Machine{}
		// Only the key was read, so the error about the value is expected.
		_ = decodeListed(kv, strings.TrimPrefix(string(kv.Key), g.prefix+missingMarks), m, m)
		if checkName("group", m.Group) == nil {
			found[m.Group] = append(found[m.Group], &Absence{Machine: *m, Missing: true})
		}
	}
	return found
}

// valuesOf returns the values of the gauges, in the order of collector.gauges.
func valuesOf(s *Snapshot, group string, waiting int64) []int64 {
	var held, failed, paused, oldest int64
	for _, r := range s.Holders() {
		if r.Group != group && r.Home != group {
			continue
		}
		if since := r.Since.Unix(); held == 0 || since < oldest {
			oldest = since
		}
		held++
		if r.Failed != "" {
			failed++
		}
	}

	terms := s.terms(group)
	if cmp.Or(terms.Standing.Pause, s.Standing.Pause) != nil {
		paused = 1
	}
	return []int64{held, int64(terms.Policy.MaxOr(DefaultMax)), waiting, failed, paused, oldest}
}
