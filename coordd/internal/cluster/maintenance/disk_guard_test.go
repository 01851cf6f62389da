package maintenance

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
)

// voterDisk is how a voter answers about its disk.
type voterDisk string

const (
	diskAmple   voterDisk = "ample"
	diskLow     voterDisk = "low"
	diskFull    voterDisk = "full"
	diskUnknown voterDisk = "of an earlier release"
	diskBehind  voterDisk = "ample, but lacks the alarm"
	diskSilent  voterDisk = "silent"
	diskSlow    voterDisk = "ample after two seconds of silence"
	diskCutOff  voterDisk = "heard only by others"
)

func usageWith(free int64) disk.Usage {
	space := disk.Space{Free: free, Total: 1 << 30}
	return disk.Usage{Store: space, Log: space}
}

func (d voterDisk) usage() disk.Usage {
	switch d {
	case diskFull:
		return usageWith(5 << 20)
	case diskLow:
		return usageWith(10 << 20)
	case diskUnknown:
		return disk.Usage{}
	default:
		return usageWith(1 << 30)
	}
}

func diskAlarmRequest() *pb.AlarmRequest {
	return &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: coordv1.DiskAlarmID, Alarm: pb.AlarmType_NOSPACE}
}

// newGuard returns the guard of the first of the voters.
func newGuard(t *testing.T, voters ...voterDisk) (*DiskGuard, *fakeNode) {
	t.Helper()
	n, began := newNode(t), time.Now()
	var members []*coordpb.Member
	for i := range voters {
		members = append(members, &coordpb.Member{Id: self + uint64(i)})
	}
	testenv.Must(t, n.store.Bootstrap(1, 1, member.ConfState(members), members))
	g := &DiskGuard{Member: n.member(), Meter: NewDiskMeter(n.store, voters[0].usage), Flush: func(context.Context) error { return nil }}
	g.Ask = func(ctx context.Context, id uint64) (*coordv1.MemberState, error) {
		d := voters[id-self]
		if d == diskSilent || d == diskCutOff || d == diskSlow && time.Since(began) < 2*time.Second {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		state := &coordv1.MemberState{Disk: diskUse{Usage: d.usage()}.state()}
		if d != diskBehind {
			state.Alarms = n.store.Alarms()
		}
		return state, nil
	}
	return g, n
}

func TestDiskAlarm(t *testing.T) {
	for _, c := range []struct {
		voters       []voterDisk
		raises, ends bool
	}{
		{voters: []voterDisk{diskFull}, raises: true},
		{voters: []voterDisk{diskLow}},
		{voters: []voterDisk{diskAmple}, ends: true},
		{voters: []voterDisk{diskFull, diskAmple, diskAmple}, ends: true},
		{voters: []voterDisk{diskFull, diskUnknown, diskUnknown}, ends: true},
		{voters: []voterDisk{diskFull, diskFull, diskAmple}, raises: true},
		{voters: []voterDisk{diskFull, diskLow, diskAmple}},
		{voters: []voterDisk{diskFull, diskAmple, diskBehind}},
		{voters: []voterDisk{diskFull, diskAmple, diskSilent}, raises: true},
		{voters: []voterDisk{diskFull, diskAmple, diskSlow}, ends: true},
		{voters: []voterDisk{diskFull, diskAmple, diskCutOff}},
		{voters: []voterDisk{diskFull, diskSilent, diskSilent}},
		{voters: []voterDisk{diskAmple, diskAmple, diskSilent}, ends: true},
		{voters: []voterDisk{diskFull, diskFull, diskAmple, diskAmple, diskAmple}, ends: true},
	} {
		for alarmed, changes := range map[bool]bool{false: c.raises, true: c.ends} {
			synctest.Test(t, func(t *testing.T) {
				g, n := newGuard(t, c.voters...)
				if alarmed {
					n.mustApply(t, diskAlarmRequest())
				}
				heard := map[uint64]bool{}
				if last := len(c.voters) - 1; c.voters[last] == diskCutOff {
					heard[self+uint64(last)] = true
				}
				start(t, func(ctx context.Context) {
					g.Run(ctx, func(context.Context, []uint64) map[uint64]bool { return heard })
				})
				time.Sleep(time.Minute)
				if proposed := proposals[*pb.AlarmRequest](n); len(proposed) > 1 || (g.HasDiskAlarm() != alarmed) != changes {
					t.Errorf("%q, with the alarm at first: %t: proposed %v, want a change: %t", c.voters, alarmed, proposed, changes)
				}
				if !g.HasDiskAlarm() && !g.Admit(1) {
					t.Errorf("%q: writes wait without the alarm", c.voters)
				}
			})
		}
	}
}

// TestWritersCannotOutrunTheGuard fills a disk while no time passes.
func TestWritersCannotOutrunTheGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const write, amplification = 100_000, 3
		var free atomic.Int64
		free.Store(1 << 30)
		g, n := newGuard(t, diskAmple)
		g.Meter = NewDiskMeter(n.store, func() disk.Usage { return usageWith(free.Load()) })
		for !g.HasDiskAlarm() {
			if !g.Admit(write) {
				testenv.Must(t, g.Renew(t.Context()))
			} else if free.Add(-amplification*write) < 7<<20 {
				t.Fatal("the writes have taken the headroom")
			}
		}
		if checks := len(proposals[*pb.TxnRequest](n)); checks > 40 {
			t.Errorf("the writes have waited for %d checks", checks)
		}
		if reserve := (&Quota{Member: g.Member, Bytes: DefaultQuotaBytes, Disks: g}).ReserveBytes(); amplification*reserve > free.Load() {
			t.Errorf("the reserve has %d bytes, and the disk %d", reserve, free.Load())
		}
	})
}

// TestEachAlarmHasItsOwnEnd: room on the disks ends no other NOSPACE, and a retention does not end that of the disks.
func TestEachAlarmHasItsOwnEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, n := newGuard(t, diskAmple)
		setRetention(t, n, time.Hour)
		n.mustApply(t, diskAlarmRequest())
		if alarms := g.endsByItself(); len(alarms) > 0 {
			t.Errorf("the retention would end %v", alarms)
		}
		n.mustApply(t, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: self, Alarm: pb.AlarmType_NOSPACE})
		g.Check(t.Context())
		if g.HasDiskAlarm() || !n.store.HasAlarm(pb.AlarmType_NOSPACE, self) {
			t.Errorf("the alarms are %v, want only that of the quota", n.store.Alarms())
		}
	})
}

func TestStateOfAHangingDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answers := make(chan disk.Usage, 1)
		defer close(answers)
		answers <- diskFull.usage()
		if state := NewDiskMeter(newStore(t), func() disk.Usage { return <-answers }).State(); !state.GetFull() {
			t.Errorf("the state is %v, want the last one", state)
		}
	})
}

func TestDiskOfCandidates(t *testing.T) {
	f := newFleet(t, "d")
	f.observers[0].Disk = &coordv1.DiskState{Full: true, Low: true}
	f.keep(&coordv1.KeepRequest{Voters: new(uint32(3)), WaitSeconds: new(uint32(10))})
	f.silent['c'] = true
	f.pass(time.Minute)
	f.want("while the voters have room", "a b c")
	f.mustApply(t, diskAlarmRequest())
	f.pass(time.Minute)
	f.want("when all disks are full", "a b d")
}
