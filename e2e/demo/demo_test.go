//go:build long

package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/e2e/internal/history"
	"github.com/coordd/coordd/e2e/internal/machines"
)

const prefix = "slots/holders/default/"

// story makes a history of lines, one a second: "m1 granted" and "m1 returned" change the slot of a machine, "m1 down"
// and "m1 up" its state, and "write 3" writes the counter.
func story(lines []string) (events []history.Event, down [machineCount][]machines.Outage) {
	revision := int64(1)
	for i, line := range lines {
		at := time.Unix(int64(i), 0).UTC()
		who, what, _ := strings.Cut(line, " ")
		of := &down[strings.Index("m1m2m3m4m5m6", who)/2%machineCount]
		switch {
		case who == "write":
			revision++
			events = append(events, history.Event{Revision: revision, Key: counterKey, Value: what})
		case what == "down":
			*of = append(*of, machines.Outage{Machine: who, From: at})
		case what == "up":
			(*of)[len(*of)-1].To = at
		default:
			revision++
			events = append(events, history.Event{Revision: revision, Key: prefix + who, Value: "{}", Deleted: what != "granted"},
				history.Event{Revision: revision, Key: "locksmith/history/default/" + line, Value: fmt.Sprintf(`{"time":%q,"event":%q,"id":%q}`, at.Format(time.RFC3339), what, who)})
		}
	}
	return events, down
}

// TestCheckRun changes a correct story and expects the violation.
func TestCheckRun(t *testing.T) {
	correct := []string{"m1 granted", "m1 released", "write 1"} // a reboot that could not be started
	for i := range machineCount {
		for _, line := range []string{"granted", "down", "up", "returned"} {
			correct = append(correct, machineID(i)+" "+line)
		}
	}
	replace := func(line int, with ...string) []string {
		return slices.Replace(slices.Clone(correct), line, line+1, with...)
	}
	for name, test := range map[string]struct {
		lines []string
		want  string
	}{
		"correct":             {correct, ""},
		"two slots at once":   {replace(3, "m1 granted", "m2 granted", "m2 returned"), "held by m1 and m2"},
		"a slot is left":      {correct[:len(correct)-1], "m6 still has a slot"},
		"one never rebooted":  {correct[:len(correct)-4], "m6 rebooted 0 times"},
		"released while down": {replace(5, "m1 released", "m1 up", "m1 granted"), "m1 went down at 00:00:04.000 without a slot"},
		"one rebooted twice":  {append(slices.Clone(correct), correct[3:7]...), "m1 rebooted 2 times"},
		"a lost write":        {replace(2, "write 2"), "acknowledged and lost"},
		"a missing revision":  {correct, "follows 2"},
	} {
		events, down := story(test.lines)
		if test.want == "follows 2" {
			events = slices.Delete(events, 2, 4) // the second line
		}
		var wrong []string
		for _, c := range checkRun(events, []history.Reply{{Revision: 4, Put: map[string]string{counterKey: "1"}}}, prefix, down) {
			wrong = append(wrong, c.wrong...)
		}
		if got := strings.Join(wrong, "; "); test.want == "" && got != "" || !strings.Contains(got, test.want) {
			t.Errorf("%s: checkRun reports %q, want %q", name, got, test.want)
		}
	}
}

func TestCheckCount(t *testing.T) {
	for name, test := range map[string]struct {
		number  int
		healthy []int
		frozen  int
		want    string
	}{
		"correct":             {2, []int{0, 0}, exitRefused, ""},
		"a late write passes": {1, []int{0, 0}, 1, "the frozen worker exited with 1; the file has 1 after 2 writes"},
		"a holder is refused": {1, []int{0, exitRefused}, exitRefused, "a healthy worker exited with 3; the file has 1 after 2 writes"},
	} {
		if got := strings.Join(checkCount(test.number, test.healthy, test.frozen).wrong, "; "); got != test.want {
			t.Errorf("%s: checkCount reports %q, want %q", name, got, test.want)
		}
	}
}

func TestCheckVoters(t *testing.T) {
	for members, want := range map[string]string{
		"n2 n3 n4":    "",
		"n1 n2 n3":    "n1 is still a member; n4 does not vote",
		"n1 n2 n3 n4": "n1 is still a member; the voters are n1, n2, n3, n4",
		"n2 n3 (n4)":  "n4 does not vote; the voters are n2, n3",
		"n3 n4":       "the voters are n3, n4",
	} {
		var list []*pb.Member
		for name := range strings.FieldsSeq(members) { // a learner is in parentheses
			list = append(list, &pb.Member{Name: strings.Trim(name, "()"), IsLearner: name[0] == '('})
		}
		if got := strings.Join(checkVoters(list, "n1", "n4").wrong, "; "); got != want {
			t.Errorf("with the members %s, checkVoters reports %q, want %q", members, got, want)
		}
	}
}

func TestCheckCanary(t *testing.T) {
	for name, test := range map[string]struct {
		lines []string
		want  string
	}{
		"after the soak":    {[]string{"m1 down", "m1 up", "write 1", "write 2", "m2 down"}, ""},
		"within the soak":   {[]string{"m1 down", "m1 up", "m2 down"}, "m2 did not wait"},
		"before the canary": {[]string{"m2 down", "m2 up", "m1 down", "m1 up"}, "m2 did not wait"},
		"without a canary":  {[]string{"m2 down"}, "m2 did not wait"},
	} {
		_, down := story(test.lines)
		if got := strings.Join(checkCanary(down).wrong, "; "); got != test.want {
			t.Errorf("%s: checkCanary reports %q, want %q", name, got, test.want)
		}
	}
}
