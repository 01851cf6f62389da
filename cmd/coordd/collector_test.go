package main

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"
)

const mib = 1 << 20

func TestSlackFollowsTheLoad(t *testing.T) {
	for name, c := range map[string]struct{ live, scannable, rate, least, most int64 }{
		"idle":       {2 * mib, mib, 0, 0, 2 * mib},
		"small load": {8 * mib, 3 * mib, 40 * mib, 8 * mib, 10 * mib},
		"many keys":  {1000 * mib, 500 * mib, 4000 * mib, 500 * mib, 700 * mib},

		"large values":        {8 * mib, mib, 4000 * mib, 20 * mib, 24 * mib},
		"idle index":          {25 * mib, 7 * mib, mib, 0, 15 * mib},
		"index under load":    {25 * mib, 7 * mib, 90 * mib, 50 * mib, 60 * mib},
		"index at full speed": {25 * mib, 7 * mib, 4000 * mib, 56 * mib, 64 * mib},
	} {
		percent := gcPercent(c.live, wantedSlack(float64(c.rate), c.scannable))
		if slack := c.live * int64(percent) / 100; slack < c.least || slack > c.most {
			t.Errorf("%s: %d bytes of slack, want %d to %d", name, slack, c.least, c.most)
		}
	}
}

// The runtime's limit is below the member's. But data that do not fit must not make the collector run without pause.
func TestRuntimeLimit(t *testing.T) {
	if bytes, fits := runtimeLimit(128*mib, 40*mib); bytes >= 128*mib || !fits {
		t.Errorf("with small data: limit %d, fits %t", bytes, fits)
	}
	if bytes, fits := runtimeLimit(128*mib, 200*mib); bytes < 240*mib || fits {
		t.Errorf("with large data: limit %d, fits %t", bytes, fits)
	}
}

func TestWarnsOnceOfDataThatDoNotFit(t *testing.T) {
	t.Setenv("GOGC", "100") // so the collector of the test stays as it is
	t.Setenv("GOMEMLIMIT", "off")
	var log strings.Builder
	c := collector{limit: 128 * mib, log: slog.New(slog.NewTextHandler(&log, nil))}
	for _, step := range []struct{ second, live, warnings int64 }{{0, 500, 0}, {3, 10, 0}, {59, 10, 0}, {60, 200, 0}, {90, 200, 1}, {120, 200, 1}} {
		c.adjust(heapState{at: time.Unix(step.second, 0), live: step.live * mib}, 0)
		if got := strings.Count(log.String(), "WARN"); got != int(step.warnings) {
			t.Errorf("%d warnings after %d s, want %d", got, step.second, step.warnings)
		}
	}
	if want := "needed=258MiB memory-limit=128MiB"; !strings.Contains(log.String(), want) {
		t.Errorf("the warning %q lacks %q", log.String(), want)
	}
}

// Memory is given back once after the start and after each load, and never while a load goes on.
func TestLoadEnds(t *testing.T) {
	var meter loadMeter
	var allocated int64
	var ends []int
	for i, kib := range []int64{5000, 20, 20, 0, 90_000, 40_000, 90_000, 3000, 3000, 3000, 10, 500, 10} {
		if allocated += kib << 10; meter.ended(allocated) {
			ends = append(ends, i)
		}
	}
	if want := []int{1, 7, 10}; !slices.Equal(ends, want) {
		t.Errorf("loads ended in the intervals %v, want %v", ends, want)
	}
}

// A console's report is a load every 15 s, here for six minutes. Memory is given back after the last one in any case.
func TestLargeHeapIsGivenBackRarely(t *testing.T) {
	for heapMiB, want := range map[int64]int{4: 24, 300: 3} {
		var meter loadMeter
		var allocated int64
		ends := 0
		for i := range 400 {
			if i < 120 && i%5 == 0 {
				allocated += 100 << 20
			}
			if meter.ended(allocated) {
				ends++
				meter.rest(heapMiB << 20)
			}
		}
		if ends != want {
			t.Errorf("with a heap of %d MiB, memory is given back %d times, want %d", heapMiB, ends, want)
		}
	}
}
