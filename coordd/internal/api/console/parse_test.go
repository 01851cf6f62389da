package console

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // the tests do not depend on the time zones of the host
)

var now = time.Date(2026, 10, 24, 12, 0, 0, 0, time.UTC) // Berlin's clocks go back in the next night

func TestParse(t *testing.T) {
	for _, c := range []struct{ kind, text, value, says string }{
		{"size", "1,5GB", "1500000000", "1,500,000,000 bytes"},
		{"count", "010", "10", "10"},
		{"count", "1,005,000", "1005000", "1,005,000"},
		{"duration", "1d12h", "36h0m0s", "1 day 12 hours"},
		{"since", "yesterday", "2026-10-23T00:00:00+02:00", "2026-10-23"},
		{"since", "7d", "2026-10-17T14:00:00+02:00", "14:00"},
		{"future", "tomorrow 4am", "2026-10-25T04:00:00+01:00", "04:00"},
		{"list", `["web-1", "web-2"]`, "[web-1 web-2]", "web-1 · web-2"},
		{"name", "${ROLE}", "${ROLE}", "Check the name"},
		{"peer-url", " https://Node-4:2380 ", "https://node-4:2380", ""},
	} {
		got, err := Parse(Field{c.kind, c.text, "Europe/Berlin"}, now)
		if err != nil || fmt.Sprint(got.Value) != c.value || !strings.Contains(got.Says, c.says) {
			t.Errorf("the %s %q is %v, %v; want %s and the words %q", c.kind, c.text, got, err, c.value, c.says)
		}
	}
	for _, c := range [][2]string{{"size", "0.5"}, {"count", "-1"}, {"since", "6m"}, {"since", "2099-01-01"}, {"future", "tomorrow 02:30"}, {"list", " , "}, {"color", "red"},
		{"peer-url", "http://a:0"}, {"peer-url", "http://me@a:2380"}, {"peer-url", "http://a,b:2380"}} {
		if got, err := Parse(Field{c[0], c[1], "Europe/Berlin"}, now); err == nil {
			t.Errorf("the %s %q is %v, want an error", c[0], c[1], got)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, kind := range []string{"size", "count", "duration", "since", "future", "name", "list", "peer-url"} {
		f.Add(kind, "1d", "Etc/Unknown")
	}
	f.Fuzz(func(t *testing.T, kind, text, zone string) {
		reading, _ := Parse(Field{kind, text, zone}, now) // most texts are refused
		if _, err := json.Marshal(reading); err != nil {
			t.Error(err)
		}
	})
}
