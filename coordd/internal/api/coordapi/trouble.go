package coordapi

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/services"
)

const (
	// troubleInterval is the least time between two searches for jobs and services, however often the metrics are scraped.
	troubleInterval = time.Minute
	// maxNamedSeries limits the series of one metric that have a name.
	maxNamedSeries = 100
)

// troubleCollector exports the jobs and services that need an operator. Only the leader looks for them; the others export 0.
//
// Metrics need no login, but the name of a lock does. So each metric is one series for all names, unless the operator asks for
// names with --metrics extensive.
type troubleCollector struct {
	*service
	found rpc.Cache[trouble]
}

// trouble has values by the name of a job or a service. It is immutable.
type trouble struct {
	failed, overdueSeconds, leaderless, cleanupFailed map[string]float64
}

// Describe sends nothing: which labels there are depends on the store.
func (*troubleCollector) Describe(chan<- *prometheus.Desc) {}

func (c *troubleCollector) Collect(out chan<- prometheus.Metric) {
	var found trouble
	var searchFailed float64
	if c.Node.Status().IsLeader() {
		var err error
		if found, _, err = c.found.Poll(c.search); err != nil {
			searchFailed = 1
		}
	}
	sum, highest := func(a, b float64) float64 { return a + b }, func(a, b float64) float64 { return max(a, b) }
	c.send(out, "coordd_jobs_failed", "Number of jobs whose last finished run has failed; on the leader.", found.failed, sum)
	c.send(out, "coordd_jobs_overdue_seconds", "Longest time since a job was due and has not run; on the leader.", found.overdueSeconds, highest)
	c.send(out, "coordd_services_leaderless", "Number of services that have candidates but work on none of them; on the leader.", found.leaderless, sum)
	c.send(out, "coordd_services_cleanup_failed",
		"Number of services whose failed stop may have left work on a machine; on the leader.", found.cleanupFailed, sum)
	out <- prometheus.MustNewConstMetric(prometheus.NewDesc("coordd_jobs_search_failed",
		"Whether the leader could not read all jobs and services: 1 or 0.", nil, nil), prometheus.GaugeValue, searchFailed)
}

// send exports one metric. The series with an empty name merges the values that have no series of their own.
func (c *troubleCollector) send(out chan<- prometheus.Metric, metric, help string, values map[string]float64, merge func(a, b float64) float64) {
	series := map[string]float64{"": 0}
	for i, name := range slices.Sorted(maps.Keys(values)) {
		label := ""
		if c.Extensive && i < maxNamedSeries {
			label = shownName(name)
		}
		series[label] = merge(series[label], values[name])
	}
	desc := prometheus.NewDesc(metric, help, []string{"name"}, nil)
	for label, value := range series {
		out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, label)
	}
}

// search reads all jobs and services. How long a job is overdue is as of the search: it may have run since.
func (c *troubleCollector) search(trouble) (found trouble, next time.Time, err error) {
	begun := time.Now()
	found = trouble{map[string]float64{}, map[string]float64{}, map[string]float64{}, map[string]float64{}}
	client := c.storeClient(c.Stopping, kvcore.ReadOptions{Budget: rpc.BudgetOf(maxViewBytes, errTooManyLocks)})
	defer client.Close()
	services, servicesErr := services.List(c.Stopping, client)
	for _, service := range services {
		if service.IsDown() {
			found.leaderless[service.Name] = 1
		}
		for _, candidate := range service.Candidates {
			if candidate.Report.FailedCleanup != "" {
				found.cleanupFailed[service.Name] = 1
			}
		}
	}
	jobs, jobsErr := recipes.ListJobs(c.Stopping, client)
	for _, job := range jobs {
		if job.Failed() {
			found.failed[job.Name] = 1
		}
		if overdue := job.Overdue(begun); overdue > 0 {
			found.overdueSeconds[job.Name] = overdue.Seconds()
		}
	}
	return found, time.Now().Add(max(troubleInterval, restFactor*time.Since(begun))), errors.Join(servicesErr, jobsErr)
}
