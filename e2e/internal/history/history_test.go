package history

import (
	"strings"
	"testing"
)

// story returns a history. Each string is one revision with changes such as "key=value" and "-key", separated by " +
// ". A key "key@7" is put with lease 7, and the value "#0-2" is a holder of these slots.
func story(revisions ...string) (events []Event) {
	created := map[string]int64{}
	for i, changes := range revisions {
		revision := int64(i + 2)
		for change := range strings.SplitSeq(changes, " + ") {
			ev := Event{Revision: revision}
			if key, deleted := strings.CutPrefix(change, "-"); deleted {
				ev.Key, ev.Deleted = key, true
				delete(created, key)
			} else {
				ev.Key, ev.Value, _ = strings.Cut(change, "=")
				if slots, ok := strings.CutPrefix(ev.Value, "#"); ok {
					ev.Value = `{"slots":"` + slots + `"}`
				}
				if key, lease, ok := strings.Cut(ev.Key, "@"); ok {
					ev.Key, ev.Lease = key, int64(lease[0]-'0')
				}
				if created[ev.Key] == 0 {
					created[ev.Key] = revision
				}
				ev.Created = created[ev.Key]
			}
			events = append(events, ev)
		}
	}
	return events
}

// checkCase is a history with the expected violation; "": none.
type checkCase struct {
	events []Event
	want   string
}

func runCases(t *testing.T, check func([]Event) []string, cases map[string]checkCase) {
	t.Helper()
	for what, c := range cases {
		got := strings.Join(check(c.events), "; ")
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s: the check reports %q, want %q", what, got, c.want)
		}
	}
}

func TestComplete(t *testing.T) {
	runCases(t, Complete, map[string]checkCase{
		"nothing":            {nil, ""},
		"every revision":     {story("a=", "b= + c=", "-a"), ""},
		"a missing revision": {[]Event{{Revision: 2, Key: "a"}, {Revision: 4, Key: "a"}}, "revision 4: follows 2"},
		"out of order":       {[]Event{{Revision: 3, Key: "a"}, {Revision: 2, Key: "a"}}, "revision 2: follows 3"},
		"a key twice":        {[]Event{{Revision: 2, Key: "a"}, {Revision: 2, Key: "a"}}, "a changes twice"},
		"the history twice":  {append(story("a=", "b="), story("a=", "b=")...), "revision 2: follows 3"},
	})
}

func TestLock(t *testing.T) {
	runCases(t, Lock{Queue: "l/q/", Visits: "v"}.Check, map[string]checkCase{
		"in order": {story("l/q/w/a=", "l/q/w/b=", "v=enter l/q/w/a", "v=leave l/q/w/a", "-l/q/w/a",
			"v=enter l/q/w/b", "v=leave l/q/w/b", "-l/q/w/b"), ""},
		"two inside": {story("l/q/w/a=", "l/q/w/b=", "v=enter l/q/w/a", "-l/q/w/a", "v=enter l/q/w/b", "-l/q/w/b"),
			"enters beside"},
		"out of order":             {story("l/q/w/a=", "l/q/w/b=", "v=enter l/q/w/b"), "not first"},
		"after its end":            {story("l/q/w/a=", "-l/q/w/a", "v=enter l/q/w/a"), "not in the queue"},
		"a key created again":      {story("l/q/w/a=", "l/q/w/b=", "-l/q/w/a", "l/q/w/a=", "v=enter l/q/w/a"), "not first"},
		"the same token":           {story("l/q/w/a=", "v=enter l/q/w/a", "v=leave l/q/w/a", "v=enter l/q/w/a"), "token 2 of l/q/w/a after 2"},
		"leaves without entering":  {story("l/q/w/a=", "v=leave l/q/w/a"), "not inside"},
		"an entry forever":         {story("l/q/w/a="), "forever: l/q/w/a"},
		"readers together":         {story("l/q/r/a=", "l/q/r/b=", "v=guarded l/q/r/b", "v=guarded l/q/r/a", "-l/q/r/a", "-l/q/r/b"), ""},
		"a reader beside a writer": {story("l/q/w/a=", "v=guarded l/q/w/a", "l/q/r/b=", "v=guarded l/q/r/b"), "not first: l/q/w/a"},
		"a writer beside a reader": {story("l/q/r/a=", "l/q/w/b=", "v=guarded l/q/r/a", "v=guarded l/q/w/b"), "not first: l/q/r/a"},
		"a reader passes a writer": {story("l/q/r/a=", "l/q/w/b=", "l/q/r/c=", "v=guarded l/q/r/a", "v=guarded l/q/r/c"), "not first: l/q/w/b"},
		"a writer becomes a reader": {story("l/q/w/a= + l/q/r/a=", "l/q/r/b=", "v=guarded l/q/w/a", "-l/q/w/a",
			"v=guarded l/q/r/a", "v=guarded l/q/r/b", "-l/q/r/a + -l/q/r/b"), ""},
		"a reader becomes a writer": {story("l/q/r/a= + l/q/r/a/d=", "v=guarded l/q/r/a", "l/q/w/a=", "v=guarded l/q/w/a",
			"-l/q/r/a + -l/q/r/a/d + -l/q/w/a"), ""},
		"a guarded visit ends at once": {story("l/q/w/a=", "l/q/w/b=", "v=guarded l/q/w/a", "-l/q/w/a", "v=guarded l/q/w/b", "-l/q/w/b"), ""},
		"a lock delay holds the lock":  {story("l/q/w/a= + l/q/w/a/d=", "l/q/w/b=", "-l/q/w/a", "v=enter l/q/w/b"), "not first: l/q/w/a/d"},
		"a request to release does not": {story("l/q/w/a=", "l/q/w/a/a=", "l/q/w/b=", "-l/q/w/a", "v=enter l/q/w/b", "v=leave l/q/w/b",
			"-l/q/w/b + -l/q/w/a/a"), ""},
	})
}

func TestSemaphore(t *testing.T) {
	runCases(t, func(events []Event) []string { return Semaphore(events, "s") }, map[string]checkCase{
		"up to the limit, in order": {story("s/limit=2", "s/h/a=#0-1", "s/q/b=", "s/q/c=", "-s/h/a", "s/h/b=#0 + -s/q/b", "s/h/c=#1 + -s/q/c",
			"-s/h/b", "-s/h/c"), ""},
		"beyond the limit":            {story("s/limit=2", "s/h/a=#0-1", "s/h/b=#2"), "b is granted slots [2], which makes 3 of 2"},
		"an occupied slot":            {story("s/limit=2", "s/h/a=#0", "s/h/b=#0"), "and a has"},
		"past one that is silent":     {story("s/limit=1", "s/h/x=#0", "s/q/a=", "s/q/b=", "-s/h/x", "s/h/b=#0 + -s/q/b", "-s/h/b", "-s/q/a"), ""},
		"granted and waiting":         {story("s/limit=1", "s/q/a=", "s/h/a=#0"), "still waits"},
		"a limit below the holders":   {story("s/limit=2", "s/h/a=#0", "s/h/b=#1", "s/limit=1", "-s/h/a", "-s/h/b"), ""},
		"a grant above a lower limit": {story("s/limit=2", "s/h/a=#0", "s/h/b=#1", "s/limit=1", "-s/h/a", "s/h/c=#0"), "makes 2 of 1"},
		"not a slot":                  {story("s/limit=2", "s/h/a=#x"), "no slots"},
		"held forever":                {story("s/limit=2", "s/h/a=#0"), "holding forever: a"},
		"waiting forever":             {story("s/limit=2", "s/q/a="), "waiting forever: a"},
	})
}

func TestElection(t *testing.T) {
	runCases(t, func(events []Event) []string { return Election(events, "e") }, map[string]checkCase{
		"in turn":         {story("e/h/a=", "e/q/b=", "e/q/c=", "e/h/a=other", "-e/h/a", "e/h/b= + -e/q/b", "-e/h/b", "e/h/c= + -e/q/c", "-e/h/c"), ""},
		"a transfer":      {story("e/h/a=", "e/q/b=", "e/q/c=", "-e/h/a + e/h/c= + -e/q/c", "-e/h/c", "e/h/b= + -e/q/b", "-e/h/b"), ""},
		"two leaders":     {story("e/h/a=", "e/h/b="), "b leads beside others: a, b"},
		"leading forever": {story("e/h/a="), "holding forever: a"},
	})
}

func TestLeases(t *testing.T) {
	runCases(t, func(events []Event) []string { return Leases(events, "m/") }, map[string]checkCase{
		"ends with all of its keys": {story("m/1@1=", "q/a@1=", "q/b@2=", "-m/1 + -q/a", "-q/b"), ""},
		"a key outlives it":         {story("m/1@1=", "q/a@1=", "-m/1"), "q/a outlives lease 0000000000000001"},
		"a key on a dead lease":     {story("m/1@1=", "-m/1", "q/a@1="), "q/a is put with lease 0000000000000001"},
		"a key without a lease":     {story("m/1@1=", "-m/1", "q/a="), ""},
	})
}
