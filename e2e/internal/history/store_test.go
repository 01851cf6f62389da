package history

import (
	"strings"
	"testing"
	"time"
)

func TestSerial(t *testing.T) {
	events := story("a=1", "b=2 + c=3", "-a", "a@7=4") // revisions 2 to 5
	put := func(revision int64, keyValues ...string) Reply {
		r := Reply{Revision: revision, Put: map[string]string{}}
		for _, kv := range keyValues {
			key, value, _ := strings.Cut(kv, "=")
			r.Put[key] = value
		}
		return r
	}
	get := func(revision int64, key, value string) Reply {
		return Reply{Revision: revision, Read: map[string]string{key: value}}
	}
	old := func(r Reply) Reply { r.Serializable = true; return r }
	deleted := put(4, "a=")
	for what, c := range map[string]struct {
		replies []Reply
		want    string
	}{
		"correct replies":                    {[]Reply{put(2, "a=1"), get(2, "a", "1"), put(3, "b=2", "c=3"), deleted, get(4, "a", ""), put(5, "a=4")}, ""},
		"a serializable old read":            {[]Reply{put(2, "a=1"), put(3, "b=2", "c=3"), old(get(2, "a", "1"))}, ""},
		"lost":                               {[]Reply{put(3, "d=2")}, "acknowledged and lost"},
		"lost at the end":                    {[]Reply{put(6, "a=5")}, "acknowledged and lost"},
		"a partial write":                    {[]Reply{put(3, "b=2")}, "acknowledged and lost"},
		"another value":                      {[]Reply{put(2, "a=2")}, "acknowledged and lost"},
		"a delete instead of a put":          {[]Reply{put(2, "a=")}, "acknowledged and lost"},
		"a revision twice":                   {[]Reply{put(2, "a=1"), put(2, "a=1")}, "two writes"},
		"a wrong value":                      {[]Reply{get(3, "a", "2")}, `a was read as "2", it was "1"`},
		"a wrong value, past":                {[]Reply{old(get(3, "a", ""))}, `a was read as "", it was "1"`},
		"stale":                              {[]Reply{put(3, "b=2", "c=3"), get(2, "a", "1")}, "revision 2: a stale answer"},
		"a write with a too old revision":    {[]Reply{get(3, "b", "2"), put(2, "a=1")}, "a write has this revision"},
		"a write at a revision already read": {[]Reply{get(2, "a", "1"), put(2, "a=1")}, "a write has this revision"},
	} {
		for i := range c.replies {
			c.replies[i].Call, c.replies[i].Return = time.Duration(10*i), time.Duration(10*i+5)
		}
		got := strings.Join(Serial(events, c.replies), "; ")
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: the check reports %q, want %q", what, got, c.want)
		}
	}
	atOnce := []Reply{put(3, "b=2", "c=3"), get(2, "a", "1")}
	atOnce[0].Return, atOnce[1].Return = 10, 10
	if got := Serial(events, atOnce); got != nil {
		t.Errorf("Serial reports %q for a read that overlaps a write", got)
	}
}

// TestSettle uses histories of one key whose requests come one after the other. A request without a revision got no
// response.
func TestSettle(t *testing.T) {
	put := func(revision int64, value string) Reply {
		return Reply{Revision: revision, Put: map[string]string{"x": value}}
	}
	swap := func(revision int64, from, to string) Reply {
		r := put(revision, to)
		r.If = map[string]string{"x": from}
		return r
	}
	get := func(revision int64, value string) Reply {
		return Reply{Revision: revision, Read: map[string]string{"x": value}}
	}
	refused := func(revision int64, from, value string) Reply {
		r := get(revision, value)
		r.If = map[string]string{"x": from}
		return r
	}
	remove := func(revision int64) Reply { return put(revision, "") }
	for what, c := range map[string]struct {
		events  []Event
		replies []Reply
		want    string
	}{
		"a condition that holds":              {story("x=a", "x=b"), []Reply{put(2, "a"), swap(3, "a", "b"), get(3, "b")}, ""},
		"a condition that does not hold":      {story("x=a"), []Reply{put(2, "a"), refused(2, "b", "a")}, ""},
		"unknown and done":                    {story("x=a", "x=b"), []Reply{put(2, "a"), put(0, "b"), get(3, "b")}, ""},
		"unknown and not done":                {story("x=a"), []Reply{put(2, "a"), put(0, "b"), get(2, "a")}, ""},
		"unknown and done late":               {story("x=a", "x=b"), []Reply{put(2, "a"), put(0, "b"), get(2, "a"), get(3, "b")}, ""},
		"unknown swap, condition false":       {story("x=a"), []Reply{put(2, "a"), swap(0, "c", "b"), get(2, "a")}, ""},
		"unknown deletion":                    {story("x=a", "-x"), []Reply{put(2, "a"), remove(0), get(3, "")}, ""},
		"other keys":                          {story("x=a", "y=b", "-y"), []Reply{put(2, "a")}, ""},
		"two swaps of one value":              {story("x=a", "x=b", "x=c"), []Reply{put(2, "a"), swap(3, "a", "b"), swap(4, "a", "c")}, "although the values were not"},
		"refused although the condition held": {story("x=a"), []Reply{put(2, "a"), refused(2, "a", "a")}, "refused, although"},
		"unknown swap against its condition":  {story("x=a", "x=b"), []Reply{put(2, "a"), swap(0, "c", "b")}, "although the values were not"},
		"done before the request":             {story("x=a", "x=b"), []Reply{put(2, "a"), get(3, "b"), put(0, "b")}, "a write has this revision"},
		"done twice":                          {story("x=a", "x=b", "x=a"), []Reply{put(0, "a"), put(3, "b")}, `revision 4: no request explains that x becomes "a"`},
		"an unexplained write":                {story("x=a", "x=b"), []Reply{put(2, "a")}, `revision 3: no request explains that x becomes "b"`},
		"an unexplained deletion":             {story("x=a", "-x"), []Reply{put(2, "a")}, `no request explains that x becomes ""`},
	} {
		for i := range c.replies {
			c.replies[i].Call, c.replies[i].Return = time.Duration(10*i), time.Duration(10*i+5)
		}
		settled, wrong := Settle(c.events, c.replies)
		got := strings.Join(append(wrong, Serial(c.events, settled)...), "; ")
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: the check reports %q, want %q", what, got, c.want)
		}
	}
}

func TestLeaseRecords(t *testing.T) {
	events := story("k@7=", "x=", "-k", "y=") // the lease ends at revision 4
	seen := []Reply{{Revision: 3, Return: 10}, {Revision: 5, Return: 100}, {Revision: 4, Return: 120}}
	for what, c := range map[string]struct {
		record LeaseRecord
		want   string
	}{
		"in time":                 {LeaseRecord{Renewals: []Renewal{{50, 50}}}, ""},
		"early":                   {LeaseRecord{Renewals: []Renewal{{20, 10}, {60, 50}}}, "revision 4: lease 0000000000000007 ended at least 10ns early"},
		"early after the grant":   {LeaseRecord{Renewals: []Renewal{{0, 200}}}, "early"},
		"revoked":                 {LeaseRecord{Renewals: []Renewal{{60, 50}}, Revoked: true}, ""},
		"renewed after its end":   {LeaseRecord{Renewals: []Renewal{{110, 50}}}, "10ns after its end"},
		"renewed after a revoke":  {LeaseRecord{Renewals: []Renewal{{110, 50}}, Revoked: true}, "after its end"},
		"never ended":             {LeaseRecord{Key: "x", Renewals: []Renewal{{0, 500}}}, "lease 0000000000000007 did not end"},
		"renewed while it ended?": {LeaseRecord{Renewals: []Renewal{{100, 0}}}, ""},
	} {
		c.record.Lease = 7
		if c.record.Key == "" {
			c.record.Key = "k"
		}
		got := strings.Join(LeaseRecords(events, []*LeaseRecord{&c.record}, seen), "; ")
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: the check reports %q, want %q", what, got, c.want)
		}
	}
}

func TestWatched(t *testing.T) {
	events := story("p/a=1", "q/a=2 + p/b=3", "-p/a")
	seen := []Event{events[0], events[2], events[3]}
	for what, c := range map[string]struct {
		seen []Event
		want string
	}{
		"every event":       {seen, ""},
		"a lost event":      {[]Event{seen[0], seen[2]}, "revision 3: the watch"},
		"a lost last event": {seen[:2], "ends before it"},
		"a repeated event":  {[]Event{seen[0], seen[0], seen[1], seen[2]}, "revision 3: the watch"},
		"out of order":      {[]Event{seen[1], seen[0], seen[2]}, "revision 2: the watch"},
		"an invented event": {append(seen[:3:3], Event{Revision: 5, Key: "p/c"}), "did not happen"},
		"another value":     {[]Event{{Revision: 2, Key: "p/a", Value: "2", Created: 2}, seen[1], seen[2]}, "revision 2: the watch"},
		"of other keys":     {events, "revision 3: the watch"},
	} {
		got := strings.Join(Watched(events, c.seen, "p/"), "; ")
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: the check reports %q, want %q", what, got, c.want)
		}
	}
}
