package autopilot_test

import (
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/autopilot"
)

const wait = 30 * time.Minute

// machines reads a list such as "a:leader b:voter,silent=1m c:observer@2,rebooting". After the @ is the zone. What is not
// told is as in a healthy cluster that has run for a day.
func machines(t *testing.T, list string) (all []autopilot.Machine) {
	t.Helper()
	for word := range strings.FieldsSeq(list) {
		name, rest, _ := strings.Cut(word, ":")
		attributes := strings.Split(rest, ",")
		role, zone, _ := strings.Cut(attributes[0], "@")
		m := autopilot.Machine{ID: uint64(name[0]), Zone: zone, Leads: role == "leader", StableFor: 24 * time.Hour, Current: true}
		switch role {
		case "leader", "voter":
			m.Role = autopilot.Voter
		case "learner":
			m.Role = autopilot.Learner
		}
		for _, attribute := range attributes[1:] {
			key, value, _ := strings.Cut(attribute, "=")
			d, err := time.ParseDuration("0" + value)
			if err != nil {
				t.Fatal(err)
			}
			switch key {
			case "silent":
				m.Downtime, m.StableFor = d, 0
			case "steady":
				m.StableFor = d
			case "behind":
				m.Current = false
			case "rebooting":
				m.Rebooting = true
			case "erased":
				m.Erased = true
			case "leaving":
				m.Leaving = true
			case "barred":
				m.Barred = true
			default:
				t.Fatalf("unknown attribute %q", key)
			}
		}
		all = append(all, m)
	}
	return all
}

func describe(s autopilot.Step) string {
	if s.Do == autopilot.None {
		return "wait"
	}
	return map[autopilot.Action]string{autopilot.Admit: "admit", autopilot.Promote: "promote", autopilot.Remove: "remove", autopilot.TransferLeadership: "hand over"}[s.Do] + " " + string(rune(s.ID))
}

// TestHistories has a moment of a history in each row, and the step that keeps the cluster alive.
func TestHistories(t *testing.T) {
	for _, c := range []struct {
		moment, machines string
		voters           int
		want             string
	}{
		{"the first machine is alone", "a:leader", 3, "wait"},
		{"two voters are no safer than one", "a:leader b:observer", 3, "wait"},
		{"the third machine has come", "a:leader b:observer c:observer", 3, "admit b"},
		{"it copies the store", "a:leader b:learner,behind c:observer", 3, "wait"},
		{"it has copied the store", "a:leader b:learner c:observer", 3, "promote b"},
		{"two vote", "a:leader b:voter c:observer", 3, "admit c"},
		{"the third gets its vote", "a:leader b:voter c:learner", 3, "promote c"},
		{"complete", "a:leader b:voter c:voter d:observer", 3, "wait"},
		{"a machine has just come", "a:leader b:voter c:observer,steady=2s", 3, "wait"},

		{"a voter is down for a while", "a:leader b:voter c:voter,silent=29m d:observer", 3, "wait"},
		{"it is lost: first, another machine gets ready", "a:leader b:voter c:voter,silent=31m d:observer", 3, "admit d"},
		{"the lost one stays until then", "a:leader b:voter c:voter,silent=31m d:learner,behind", 3, "wait"},
		{"it leaves just before", "a:leader b:voter c:voter,silent=31m d:learner", 3, "remove c"},
		{"its successor votes", "a:leader b:voter c:observer,silent=31m d:learner", 3, "promote d"},
		{"nobody can replace it: the cluster never shrinks", "a:leader b:voter c:voter,silent=99h", 3, "wait"},
		{"its machine has returned without data", "a:leader b:voter c:voter,silent=5s,erased d:observer", 3, "remove c"},
		{"another voter is lost as well", "a:leader b:voter c:voter d:voter,silent=9h e:voter,silent=5s,erased f:observer", 5, "remove e"},
		{"the learner is silent too", "a:leader b:voter c:voter,silent=40m d:learner,silent=1m e:observer", 3, "remove d"},
		{"two of five are lost", "a:leader b:voter c:voter d:voter,silent=31m e:voter,silent=32m f:learner g:observer", 5, "remove d"},
		{"the second one", "a:leader b:voter c:voter e:voter,silent=32m f:learner g:observer", 5, "promote f"},
		{"most are lost", "a:leader b:voter,silent=31m c:voter,silent=31m d:observer e:observer", 3, "wait"},
		{"an hour of updates", "a:leader b:voter c:voter,silent=1h,rebooting d:observer", 3, "wait"},
		{"it answers now and then", "a:leader b:voter c:voter,silent=31m,steady=10s d:learner", 3, "wait"},
		{"it has returned after an hour, but nobody had its vote", "a:leader b:voter c:voter,silent=1h,steady=10s d:observer", 3, "wait"},
		{"it has returned while a learner was getting ready", "a:leader b:voter c:voter d:learner", 3, "remove d"},
		{"an old voter returns as an observer", "a:leader b:voter c:observer d:voter", 3, "wait"},
		{"a machine that must not vote", "a:leader b:voter c:voter,silent=31m d:observer,barred", 3, "wait"},
		{"a learner of an operator", "a:leader b:voter c:voter d:learner,barred", 3, "wait"},

		{"more voters are wanted", "a:leader b:voter c:voter d:observer e:observer", 5, "admit d"},
		{"not while one is silent", "a:leader b:voter c:voter,silent=1s d:learner e:observer", 5, "wait"},
		{"unless it is lost", "a:leader b:voter c:voter,silent=31m d:learner e:observer", 5, "remove c"},
		{"fewer voters are wanted", "a:leader b:voter c:voter d:voter e:voter,silent=11s", 3, "remove e"},
		{"the leader before may have chosen another one", "a:leader,steady=4s b:voter c:voter d:voter", 3, "wait"},
		{"one has just fallen silent", "a:leader@1 b:voter@1 c:voter@2 d:voter@3 e:voter@4,silent=1s", 3, "wait"},

		{"the zone of the lost voter comes first", "a:leader@1 b:voter@2 c:voter@3,silent=31m d:observer@1 e:observer@3", 3, "admit e"},
		{"its zone is lost", "a:leader@1 b:voter@2 c:voter@3,silent=31m d:observer@1 e:observer@3,silent=31m", 3, "admit d"},
		{"the zone has returned", "a:leader@1 b:voter@2 c:voter@1 d:observer@3", 3, "admit d"},
		{"a voter has just returned", "a:leader@1 b:voter@2,steady=9m c:voter@1 d:observer@3", 3, "wait"},
		{"a voter reboots", "a:leader@1 b:voter@2,rebooting c:voter@1 d:observer@3", 3, "wait"},
		{"first, one vote more", "a:leader@1 b:voter@2 c:voter@1 d:learner@3", 3, "promote d"},
		{"then, one less", "a:leader@1 b:voter@2 c:voter@1 d:voter@3", 3, "remove c"},
		{"another one is silent at that moment", "a:leader@1 b:voter@2,silent=11s c:voter@1 d:voter@3", 3, "remove b"},
		{"two zones", "a:observer@1 b:leader@1 c:voter@2 d:voter@2 e:observer@1", 3, "wait"},

		{"an operator takes a machine out of service", "a:leader b:voter c:voter,leaving d:learner", 3, "promote d"},
		{"it leaves just after", "a:leader b:voter c:voter,leaving d:voter", 3, "remove c"},
		{"it leads", "a:leader,leaving b:voter,steady=1h c:voter d:voter,rebooting", 3, "hand over c"},
		{"the leader reboots", "a:leader,rebooting b:voter c:voter,silent=1s", 3, "hand over b"},
		{"a voter that lags cannot lead", "a:leader,rebooting b:voter,behind c:voter,steady=1h", 3, "hand over c"},
		{"nobody else can lead", "a:leader,rebooting", 1, "wait"},
		{"an operator changes the members", "a:leader b:voter c:voter,silent=31m d:observer", 0, "wait"},
	} {
		step := autopilot.Next(autopilot.State{Settings: autopilot.Settings{Voters: c.voters, Wait: wait}, Machines: machines(t, c.machines)})
		if got := describe(step); got != c.want || step.Why == "" {
			t.Errorf("%s: %s\n%d voters are wanted. The step is %q (%s), want %q", c.moment, c.machines, c.voters, got, step.Why, c.want)
		}
	}
}

// TestReasonsAgreeWithWhoAnswers: 'coordctl member plan' prints the reason above the state of each member.
func TestReasonsAgreeWithWhoAnswers(t *testing.T) {
	for list, want := range map[string]string{
		"a:leader b:voter c:voter,silent=1h":                      "a voter is lost",
		"a:leader b:voter c:voter,silent=1h d:observer":           "a voter that is lost",
		"a:leader b:voter c:voter,silent=1h,steady=5s":            "has answered for less than a minute",
		"a:leader b:voter c:voter,silent=1h d:learner,behind":     "the learner is catching up",
		"a:leader b:voter c:voter,silent=1h d:learner,silent=20s": "the learner does not answer",
	} {
		state := autopilot.State{Settings: autopilot.Settings{Voters: 3, Wait: wait}, Machines: machines(t, list)}
		if why := autopilot.Next(state).Why; !strings.Contains(why, want) {
			t.Errorf("%s: the reason is %q, want %q", list, why, want)
		}
	}
}
