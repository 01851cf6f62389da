package main

import (
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/dustin/go-humanize"
)

// metric is a measured quantity with its unit.
type metric string

const (
	perSecond  metric = "per second"
	cpuPerOp   metric = "server CPU/op, µs" // of all members, like the next one
	resident   metric = "resident, MB"      // anonymous memory at the end
	peakMemory metric = "peak memory, MB"   // anonymous memory of one member
	p50        metric = "p50, ms"
	p99        metric = "p99, ms"
	longest    metric = "longest, ms"
	failed     metric = "failed, %"
	took       metric = "took, s"
	paused     metric = "without a holder, s"
	slower     metric = "p99 ÷ before"
	lost       metric = "rate lost, %"
	received   metric = "received ÷ store, %"
	clientCPU  metric = "client CPU/op, µs"  // of this program
	commandCPU metric = "command CPU/op, ms" // with the processes that the command starts
	ofRelease  metric = "p50 ÷ last release's"
	commits    metric = "commits/op"
	requests   metric = "requests/op"
	twoPuts    metric = "p50 ÷ that of two puts"
	listed     metric = "listed keys per second"
	late       metric = "after the reply, ms" // 99th percentile
	segments   metric = "TCP segments/s"      // of one observer
	membersCPU metric = "members' CPU, cores" // that observers add

	deviceWrites  metric = "written to the device, MB" // the metrics of the rows "disk"
	countedWrites metric = "written as counted, MB"    // in /proc/PID/io
	syncTime      metric = "mean sync, ms"             // of the log
	syncRatio     metric = "mean sync ÷ last release's"

	ofPeak     metric = "of the peak, %" // the metrics of -overload
	recovered  metric = "back after, s"
	highWater  metric = "peak RSS, MiB"
	elections  metric = "elections"
	leasesLost metric = "leases lost"

	sessionsKept metric = "sessions kept" // the metrics of -sessions
	sessionCPU   metric = "server CPU/session, µs/s"
	renewalGap   metric = "longest without a renewal, s"
	expiryDelay  metric = "all expired, s after the TTL"

	connMemory    metric = "memory/connection, kB" // the metrics of -fanout
	watchMemory   metric = "memory/watch, B"
	membersRatio  metric = "members' CPU/op ÷ before" // without observers and proxies
	laterByFronts metric = "p99 later, ms"
)

// metrics defines the order of output.
var metrics = []metric{perSecond, cpuPerOp, p50, p99, longest, took, paused, late, commits, requests, twoPuts, listed, slower, lost, received, peakMemory, resident, failed, clientCPU,
	commandCPU, ofRelease,
	segments, membersCPU, deviceWrites, countedWrites, syncTime, syncRatio,
	ofPeak, recovered, highWater, elections, leasesLost, sessionsKept, sessionCPU, renewalGap, expiryDelay,
	connMemory, watchMemory, membersRatio, laterByFronts}

// result is one measurement.
type result map[metric]float64

// latencies adds the percentiles and the longest, and returns r.
func (r result) latencies(all []time.Duration) result {
	slices.Sort(all)
	r[p50], r[p99] = all[len(all)/2].Seconds()*1000, all[len(all)*99/100].Seconds()*1000
	r[longest] = all[len(all)-1].Seconds() * 1000
	return r
}

// valuesOf returns one metric from each result that has it.
func valuesOf(rs []result, f metric) []float64 {
	var vs []float64
	for _, r := range rs {
		if v, ok := r[f]; ok {
			vs = append(vs, v)
		}
	}
	return vs
}

// write formats a number with three significant digits.
func write(v float64) string {
	if v == 0 || math.IsInf(v, 0) || math.IsNaN(v) {
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	if math.Abs(v) >= 99.95 {
		return humanize.Comma(int64(math.Round(v)))
	}
	return strconv.FormatFloat(v, 'f', 2-int(math.Floor(math.Log10(math.Abs(v)))), 64)
}

// spread returns the median with the lowest and highest measurement.
func spread(vs []float64) string {
	switch len(vs) {
	case 0:
		return "-"
	case 1:
		return write(vs[0])
	}
	return write(median(vs)) + " (" + write(slices.Min(vs)) + "–" + write(slices.Max(vs)) + ")"
}

func median(vs []float64) float64 {
	sorted := slices.Sorted(slices.Values(vs))
	if n := len(sorted); n%2 == 0 {
		return (sorted[n/2-1] + sorted[n/2]) / 2
	}
	return sorted[len(sorted)/2]
}

// ratios divides pair by pair. It skips pairs with a divisor of 0.
func ratios(above, below []float64) []float64 {
	var all []float64
	for i := range min(len(above), len(below)) {
		if below[i] != 0 {
			all = append(all, above[i]/below[i])
		}
	}
	return all
}
