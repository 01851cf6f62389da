package maintenance

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/coordd/coordd/proto/coordv1"
)

// surveyTimeout is how long a voter may take to report its disk.
const surveyTimeout = time.Second

// diskSurvey is what the voters have just reported about their disks.
type diskSurvey struct {
	majority int
	disks    []*coordv1.DiskState // of the voters that have answered; nil for an unknown disk
	silent   []uint64             // the other voters
	full     []uint64             // the voters without room
	ample    int                  // voters whose disk is not low, although they have all data from before the alarm
}

// survey asks all voters at once. It does not wait for the rest once a majority has ample room.
func (g *DiskGuard) survey(ctx context.Context, alarmed bool) diskSurvey {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	voters := g.Store.ConfState().GetVoters()
	s := diskSurvey{majority: len(voters)/2 + 1}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for _, id := range voters {
		asking.Go(func() {
			state, err := g.stateOf(ctx, id)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				s.silent = append(s.silent, id)
				return
			}
			s.add(id, state, alarmed)
			if s.isAmple() {
				cancel()
			}
		})
	}
	asking.Wait()
	return s
}

func (g *DiskGuard) stateOf(ctx context.Context, id uint64) (*coordv1.MemberState, error) {
	if id == g.Node.Status().ID {
		return &coordv1.MemberState{Alarms: g.Store.Alarms(), Disk: g.Meter.State()}, nil
	}
	return g.Ask(ctx, id)
}

func (s *diskSurvey) add(id uint64, state *coordv1.MemberState, alarmed bool) {
	disk := state.GetDisk()
	s.disks = append(s.disks, disk)
	isBehind := alarmed && !slices.ContainsFunc(state.GetAlarms(), coordv1.IsDiskAlarm)
	switch {
	case disk.GetFull():
		s.full = append(s.full, id)
	case disk == nil, !disk.GetLow() && !isBehind:
		s.ample++
	}
}

// isAmple reports whether a majority has so much room that the alarm may end.
func (s *diskSurvey) isAmple() bool { return s.ample >= s.majority }

// lacksRoom reports whether the voters with room are no majority, even if so many of the silent ones have room. It is false
// in an outage, which says nothing about disks.
func (s *diskSurvey) lacksRoom(silentWithRoom int) bool {
	return len(s.disks) >= s.majority && len(s.disks)-len(s.full)+silentWithRoom < s.majority
}

// limiting returns the fullest disk of the majority that has the most room, as far as the voters have answered.
func (s *diskSurvey) limiting() *coordv1.DiskState {
	if len(s.disks) == 0 {
		return nil
	}
	byRoom := slices.SortedFunc(slices.Values(s.disks), func(a, b *coordv1.DiskState) int { return cmp.Compare(roomOf(b), roomOf(a)) })
	return byRoom[min(s.majority, len(byRoom))-1]
}
