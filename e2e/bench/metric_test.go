//go:build long

package main

import "testing"

func TestWrite(t *testing.T) {
	for v, want := range map[float64]string{
		0: "0", 1: "1.00", 0.31415: "0.314", 0.000012345: "0.0000123", 12.345: "12.3", 99.96: "100", 999.4: "999", 1234.4: "1,234", -1234567: "-1,234,567", -0.5: "-0.500",
	} {
		if got := write(v); got != want {
			t.Errorf("write(%g) = %q, want %q", v, got, want)
		}
	}
}

func TestSpread(t *testing.T) {
	for _, c := range []struct {
		of   []float64
		want string
	}{{nil, "-"}, {[]float64{3}, "3.00"}, {[]float64{3, 1, 20}, "3.00 (1.00–20.0)"}, {[]float64{4, 1, 2, 9}, "3.00 (1.00–9.00)"}} {
		if got := spread(c.of); got != c.want {
			t.Errorf("spread(%v) = %q, want %q", c.of, got, c.want)
		}
	}
}
