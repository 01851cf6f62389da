package plan

import (
	"testing"
	"time"
)

func TestParseDuration(t *testing.T) {
	const day, invalid = 24 * time.Hour, -1
	for text, want := range map[string]time.Duration{
		"7d": 7 * day, "1d12h": 36 * time.Hour, "90m": 90 * time.Minute, "0": 0,
		"": invalid, "7": invalid, "d": invalid, "-1h": invalid, "1d-1h": invalid, "1.5d": invalid, "1w": invalid, "9999d2562047h": invalid,
	} {
		if got, err := ParseDuration(text); (err != nil) != (want == invalid) || err == nil && got != want {
			t.Errorf("%q is %v: %v; want %v", text, got, err, want)
		}
	}
}

func FuzzParseDuration(f *testing.F) {
	f.Add("1d12h")
	f.Fuzz(func(t *testing.T, text string) {
		if d, _ := ParseDuration(text); d < 0 {
			t.Errorf("%q is %v", text, d)
		}
	})
}
