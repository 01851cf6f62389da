//go:build long

package main

import (
	"slices"
	"testing"
)

func of(f metric, vs ...float64) (rs []result) {
	for _, v := range vs {
		rs = append(rs, result{f: v})
	}
	return rs
}

func TestEvaluate(t *testing.T) {
	for _, c := range []struct {
		name         string
		target       target
		etcd, coordd []result
		measured     []float64
		met          bool
	}{
		{"enough", atLeast(perSecond, 2), of(perSecond, 10, 100, 10), of(perSecond, 20, 100, 30), []float64{2, 1, 3}, true},
		{"too few", atLeast(perSecond, 2), of(perSecond, 10, 10, 10), of(perSecond, 19, 30, 10), []float64{1.9, 3, 1}, false},
		{"little", atMost(cpuPerOp, 0.5), of(cpuPerOp, 10), of(cpuPerOp, 5), []float64{0.5}, true},
		{"too much", atMost(cpuPerOp, 0.5), of(cpuPerOp, 10), of(cpuPerOp, 6), []float64{0.6}, false},
		{"alone", alone(took, 2), of(took, 1, 1), of(took, 3, 2, 1), []float64{3, 2, 1}, true},
		{"alone, too much", alone(took, 2), of(took, 100), of(took, 3), []float64{3}, false},
		{"not measured", alone(took, 2), nil, nil, nil, false},
		{"another figure measured", atMost(cpuPerOp, 2), of(took, 1), of(took, 1), nil, false},
		{"no measurement of etcd", atMost(took, 2), nil, of(took, 1), nil, false},
		{"a measurement of 0 for etcd", atMost(took, 2), of(took, 0), of(took, 1), nil, false},
	} {
		measured, met := c.target.evaluate(c.etcd, c.coordd)
		if met != c.met || !slices.Equal(measured, c.measured) {
			t.Errorf("%s: %v, met %t; want %v, %t", c.name, measured, met, c.measured, c.met)
		}
	}
}
