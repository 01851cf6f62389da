package maintenance

import (
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordv1"
)

const (
	// measureTimeout is the time after which the last measurement counts. A member must report its state while its disk hangs.
	measureTimeout = 200 * time.Millisecond
	// lowDiskInterval is the least time between two warnings about a disk that is low.
	lowDiskInterval = 10 * time.Minute

	diskAdvice = "enlarge the volume, delete files of other programs from it, or delete keys and run 'coordctl compaction'"
)

// DiskMeter measures the disk of this machine, and warns about it. Its methods are safe for concurrent use, except Warn.
type DiskMeter struct {
	store     *kvcore.Store
	usage     func() disk.Usage
	measuring singleflight.Group
	last      atomic.Pointer[diskUse]

	// Warn owns these.
	warnedOfQuota bool
	warnedOfRoom  time.Time
}

// NewDiskMeter takes the first measurement.
func NewDiskMeter(store *kvcore.Store, usage func() disk.Usage) *DiskMeter {
	m := &DiskMeter{store: store, usage: usage}
	m.measure()
	return m
}

func (m *DiskMeter) measure() {
	// In this order, a deletion or a flush in between makes data count twice, and never not at all.
	u := diskUse{tombstones: m.store.TombstoneBytes(), unflushed: int64(m.store.Unflushed())}
	u.file, u.inUse = m.store.Size()
	u.Usage = m.usage()
	m.last.Store(&u)
}

func (m *DiskMeter) read() *diskUse {
	measured := m.measuring.DoChan("", func() (any, error) {
		m.measure()
		return nil, nil
	})
	select {
	case <-measured:
	case <-time.After(measureTimeout):
	}
	return m.last.Load()
}

// State measures the disk. It returns nil if the disk's size is unknown.
func (m *DiskMeter) State() *coordv1.DiskState { return m.read().state() }

// FitLog returns how many of the wanted bytes of old log entries the disk can spare. It does not wait for the disk.
func (m *DiskMeter) FitLog(wanted int) int { return int(m.last.Load().Log.Fit(int64(wanted))) }

// Warn measures the disk. It logs once that the disk cannot hold the quota, and from time to time that it is low.
func (m *DiskMeter) Warn(log *slog.Logger, now time.Time, quotaBytes int64) {
	u := m.read()
	if u.Store.Known() && quotaBytes > u.fittingQuota() && !m.warnedOfQuota {
		m.warnedOfQuota = true
		log.Warn("the disk has too little free space for the quota, so the cluster may refuse new data earlier, or lack room for a defragmentation or a snapshot: enlarge the volume, or lower --quota-backend-bytes",
			"free_bytes", u.Store.Free, "quota_bytes", quotaBytes, "fitting_quota_bytes", u.fittingQuota())
	}
	if state := u.state(); state.GetLow() && now.Sub(m.warnedOfRoom) >= lowDiskInterval {
		m.warnedOfRoom = now
		log.Warn("the disk is nearly full: "+diskAdvice, "free_bytes", state.GetFreeBytes(), "room_bytes", state.GetRoomBytes())
	}
}

// Collectors returns the metrics of the disk.
func (m *DiskMeter) Collectors() []prometheus.Collector {
	gauge := func(name string, value func(*diskUse) int64, help string) prometheus.Collector {
		return Gauge(name, func() float64 {
			if u := m.last.Load(); u.Store.Known() {
				return float64(value(u))
			}
			return math.Inf(1)
		}, help+"; +Inf if the size of the disk is unknown.")
	}
	return []prometheus.Collector{
		gauge("coordd_disk_room_bytes", func(u *diskUse) int64 { return roomOf(u.state()) },
			"Bytes that new data may take until the disk of the store or the log counts as full"),
		gauge("coordd_disk_fitting_quota_bytes", (*diskUse).fittingQuota, "Largest quota in bytes that the disk of the store can hold twice"),
	}
}
