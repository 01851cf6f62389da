package machines

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/history"
)

// checkStory builds a history of two members of the store, a and b, and of c, one line a second, and checks it. The lines
// are events of a machine such as "a up 1", of its slot such as "a: granted", and of a service on it: "a starts",
// "a stops" and "a dies".
func checkStory(t *testing.T, r Rules, lines ...string) []string {
	t.Helper()
	r.Names, r.Group = map[string]string{"0a": "a", "0b": "b", "0c": "c"}, "unit-x.service"
	var events []Event
	var changes []history.Event
	journals := map[string]string{}
	inJournal := map[string]string{"starts": "Started x.service - X.", "stops": "Stopping x.service - X...", "dies": "x.service: Failed with result 'exit-code'."}
	for i, line := range lines {
		at := time.Date(2020, 1, 1, 12, 0, i, 0, time.UTC)
		who, what, _ := strings.Cut(line, " ")
		what, boot, _ := strings.Cut(what, " ")
		if name, isSlot := strings.CutSuffix(who, ":"); isSlot {
			changes = append(changes,
				history.Event{Revision: int64(i), Key: "locksmith/slots/holders/unit-x.service/0" + name, Value: "{}", Deleted: what != "granted"},
				history.Event{Revision: int64(i), Key: fmt.Sprintf("locksmith/history/unit-x.service/%d", i),
					Value: fmt.Sprintf(`{"time":%q,"event":%q,"id":"0%s"}`, at.Format(time.RFC3339Nano), what, name)})
		} else if said := inJournal[what]; said != "" {
			journals[who] += fmt.Sprintf("%s %s systemd[1]: %s\n%[1]s %[2]s x[9]: Started to serve\n", at.Format("2006-01-02T15:04:05.000000-0700"), who, said)
		} else {
			events = append(events, Event{At: at, Machine: who, What: What(what), Boot: boot})
		}
	}
	all, wrong := Outages(events)
	for name, journal := range journals {
		out, err := OutagesOfService(name, journal)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, out...)
	}
	return append(wrong, r.Check(all, changes)...)
}

// goodTrip is how a machine reboots as it should.
func goodTrip(name string) string {
	return strings.ReplaceAll("N: granted,N stopping 1,N ended,N booting,N up 2,N: returned,", "N", name)
}

// TestCheckerReports gives the checker correct histories, and others with one mistake.
func TestCheckerReports(t *testing.T) {
	rules := Rules{MaxDown: 1, Members: []string{"a", "b"}}
	two := Rules{MaxDown: 2, Members: rules.Members}
	for name, c := range map[string]struct {
		script string
		rules  Rules
		want   string // in the first violation; "": none
	}{
		"one after the other":                {goodTrip("a") + goodTrip("b") + goodTrip("c"), rules, ""},
		"a reboot that could not be started": {"a: granted,a: released", rules, ""},
		"a power cut needs no slot":          {"a cut,a ended,a up 2", rules, ""},
		"two may be down":                    {"a cut,c cut", two, ""},
		"two down":                           {"a cut,c cut", rules, "a and c, more than 1"},
		"two members down":                   {"a cut,b cut", two, "a and b, members"},
		"two slots":                          {"a: granted,c: granted", rules, "held by a and c, more than 1"},
		"two members' slots":                 {"a: granted,b: granted", two, "held by a and b, members"},
		"released before the boot":           {"a: granted,a stopping 1,a: released", rules, "or came back after it"},
		"released before the machine is up":  {"a: granted,a stopping 1,a: returned,a up 2", rules, "or came back after it"},
		"released before the shutdown":       {"a: granted,a: returned,a stopping 1,a up 2", rules, "without a slot"},
		"unlocked before the shutdown":       {"a: granted,a: unlocked,a stopping 1,a up 2,a: granted,a: returned", rules, "without a slot"},
		"unlocked by an operator":            {"a: granted,a cut,a: unlocked,c cut", Rules{MaxDown: 1, GivenUp: []string{"a"}}, ""},
		"a reboot without a slot":            {"a stopping 1,a ended,a up 2", rules, "a went down at 12:00:06.000 without a slot"},
		"the boot ID stays":                  {"a cut,a up 1", rules, "came up twice under boot 1"},

		"services, one after the other": {"a: granted,a stops,a starts,a: returned,b: granted,b stops,b starts,b: returned", rules, ""},
		"failed, repaired":              {"a: granted,a stops,a dies,a starts,a: returned,b: granted,b stops,b starts,b: released", rules, ""},
		"failed, not repaired":          {"a: granted,a stops", rules, ""},
		"two services down":             {"a: granted,a stops,b stops,a starts,b starts,a: returned", rules, "down at 12:00:08.000: a and b"},
		"another service dies":          {"a: granted,a stops,b dies,a starts,b starts,a: returned", rules, "down at 12:00:08.000: a and b"},
		"down for ever":                 {"a: granted,a stops,b: granted", rules, "held by a and b"},
		"with another's slot":           {"b: granted,a stops,a starts,b: returned", rules, "a went down at 12:00:07.000 without a slot"},
		"released too early":            {"a: granted,a stops,a: returned,a starts", rules, "or came back after it"},
		"released, and never up again":  {"a: granted,a stops,a: returned", rules, "or came back after it"},
	} {
		t.Run(name, func(t *testing.T) {
			lines := append(strings.Split("a booting,a up 1,b up 1,c up 1,a starts,b starts", ","), strings.Split(c.script, ",")...)
			wrong := checkStory(t, c.rules, slices.DeleteFunc(lines, func(line string) bool { return line == "" })...)
			if c.want == "" && len(wrong) > 0 || c.want != "" && (len(wrong) == 0 || !strings.Contains(wrong[0], c.want)) {
				t.Errorf("Check reports %q, want %q", wrong, c.want)
			}
		})
	}
	broken := Rules{Group: "g"}
	if wrong := broken.Check(nil, []history.Event{{Key: "locksmith/history/g/1", Value: "nonsense"}}); len(wrong) != 1 || !strings.Contains(wrong[0], "no event") {
		t.Errorf("Check reports %q about an unreadable history, want one violation", wrong)
	}
}
