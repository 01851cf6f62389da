package raftnode

import (
	"testing"
	"time"
)

func TestMemberIsBehindWhenCommittedEntriesWait(t *testing.T) {
	var l lag
	begin := time.Unix(1_000_000, 0)
	for _, step := range []struct {
		ms                 int
		committed, applied uint64
		behind             bool
		lost               int // ms
	}{
		{0, 10, 10, false, 0},
		{100, 20, 10, false, 0},
		{1000, 90, 10, false, 0},
		{1100, 100, 19, false, 0},
		{1200, 110, 19, true, 0}, // entry 20 has been waiting for 1.1 s
		{1300, 120, 19, true, 0},
		{1400, 130, 99, false, 1300}, // it lags, but by little time
		{2150, 150, 99, true, 1300},  // entry 100 came at 1100, while it was behind
		{2200, 150, 130, false, 2100},
		{2300, 200, 150, false, 2100},
		{9000, 200, 200, false, 2100}, // nothing to do
		{9100, 201, 200, false, 2100},
		{10200, 201, 200, true, 2100},
		{10300, 201, 201, false, 3300},
	} {
		l.note(begin.Add(time.Duration(step.ms)*time.Millisecond), step.committed, step.applied)
		if lost := int(time.Duration(l.lost.Load()).Milliseconds()); l.behind.Load() != step.behind || lost != step.lost {
			t.Errorf("after %d ms: behind %t, %d ms lost; want %t, %d", step.ms, l.behind.Load(), lost, step.behind, step.lost)
		}
	}
}

func TestLagKeepsFewSamples(t *testing.T) {
	var l lag
	now := time.Unix(1_000_000, 0)
	for i := range uint64(10_000) {
		l.note(now.Add(time.Duration(i)*100*time.Millisecond), 10+i, 5)
	}
	if len(l.samples) > 20 {
		t.Errorf("lag keeps %d samples, want at most 20", len(l.samples))
	}
}
