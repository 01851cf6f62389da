package main

import "testing"

func TestPeaksMustLevelOffWithinThePromise(t *testing.T) {
	level := [3]float64{90 * mib, 100 * mib, 105 * mib}
	growing := [3]float64{50 * mib, 100 * mib, 150 * mib}
	spike := [3]float64{100 * mib, 257 * mib, 100 * mib}

	for name, c := range map[string]struct {
		peaks
		passes bool
	}{
		"both are level":       {peaks{memory: level, file: level}, true},
		"the file is large":    {peaks{memory: level, file: spike}, true},
		"the file grows":       {peaks{memory: level, file: growing}, false},
		"the file fills":       {peaks{memory: level, file: level, inUse: growing}, false},
		"memory grows":         {peaks{memory: growing, memorySums: growing, file: level}, false},
		"memory had a peak":    {peaks{memory: growing, memorySums: level, file: level}, true},
		"memory was too large": {peaks{memory: spike, file: level}, false},
	} {
		c.samples = [3]float64{1, 1, 1}
		if err := c.check(); (err == nil) != c.passes {
			t.Errorf("%s: %v", name, err)
		}
	}
}
