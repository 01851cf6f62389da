package slots

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
)

func TestJoinKeepsBothReasons(t *testing.T) {
	storm := &Pause{By: "ann", Reason: "a storm", Since: noon}
	both := &Pause{By: "bob", Reason: "a flood; also paused by ann: a storm", Since: noon}
	for _, c := range []struct {
		earlier          *Pause
		by, reason, want string
	}{
		{nil, "bob", "a flood", "a flood"},
		{storm, "bob", "a flood", both.Reason},
		{storm, "bob", "", "also paused by ann: a storm"},
		{storm, "ann", "a flood", both.Reason}, // several people may use one account
		{storm, "ann", "a storm", "a storm"},
		{storm, "ann", "a st", "a st; also paused by ann: a storm"},
		{both, "bob", "a flood", both.Reason},
		{&Pause{By: breakerName, Reason: "no network"}, "bob", "a repair", "a repair; also paused by circuit breaker: no network"},
	} {
		p := Pause{By: c.by, Reason: c.reason, Since: noon.Add(time.Hour)}
		if got, want := p.Join(c.earlier), (Pause{By: p.By, Reason: c.want, Since: p.Since}); got != want {
			t.Errorf("%+v joins %+v as %+v, want %+v", p, c.earlier, got, want)
		}
	}
}

func TestJoinedReasonIsBounded(t *testing.T) {
	var p *Pause
	for i := range 1000 {
		p = new(Pause{By: "cron", Reason: fmt.Sprint("night ", i)}.Join(p))
	}
	if len(p.Reason) > 2*maxEarlierBytes || !strings.HasPrefix(p.Reason, "night 999; also paused by cron: night 998;") {
		t.Errorf("after 1,000 pauses, the reason is %q", p.Reason)
	}
}

// TestCheckHoldsAtTheCommit: a change between a check and its commit makes the check run again.
func TestCheckHoldsAtTheCommit(t *testing.T) {
	g, ctx := newGroupAlone(t, newClient(t, coorddtest.Start(t))), t.Context()
	testenv.Must(t, g.Pause(ctx, Pause{By: "ann", Since: noon}))

	errOther := errors.New("another pause")
	err := g.Resume(ctx, "ann", noon, func(current Terms) error {
		if current.Standing.Pause.By != "ann" {
			return errOther
		}
		return g.Pause(ctx, Pause{By: "bob", Since: noon.Add(time.Second)})
	})
	if !errors.Is(err, errOther) {
		t.Errorf("Resume returned %v, want the error of its check", err)
	}

	terms, err := g.Terms(ctx)
	testenv.Must(t, err)
	if terms.Standing.Pause == nil {
		t.Error("the later pause has ended")
	}
}

func TestIsJoined(t *testing.T) {
	storm := Pause{By: "ann", Reason: "a storm"}
	both := Pause{By: "bob", Reason: "a flood"}.Join(&storm)
	for name, c := range map[string]struct {
		pause Pause
		want  bool
	}{
		"one pause":               {storm, false},
		"a repeated command":      {storm.Join(&storm), false},
		"a reason with the words": {Pause{By: "ann", Reason: "db is also paused by bob"}, false},
		"two people":              {both, true},
		"the second one repeats":  {Pause{By: "bob", Reason: "a flood"}.Join(&both), true},
		"one account":             {Pause{By: "ann", Reason: "a flood"}.Join(&storm), true},
		"no reasons":              {Pause{By: "bob"}.Join(&Pause{By: "ann"}), true},
		"the circuit breaker":     {storm.Join(&Pause{By: breakerName, Reason: "no network"}), true},
		"a long first reason":     {storm.Join(&Pause{By: "bob", Reason: strings.Repeat("long ", 1000)}), true},
	} {
		if got := c.pause.IsJoined(); got != c.want {
			t.Errorf("%s: IsJoined of %+v is %t", name, c.pause, got)
		}
	}
}

func FuzzJoin(f *testing.F) {
	f.Add("ann", "a storm", "bob", "a flood")
	f.Add("", "", "\n", "; ")
	f.Fuzz(func(t *testing.T, firstBy, firstReason, secondBy, secondReason string) {
		first := Pause{By: "u" + firstBy, Reason: firstReason}
		second := Pause{By: "v" + secondBy, Reason: secondReason}
		if joined := second.Join(&first); !joined.IsJoined() {
			t.Errorf("%+v does not count as joined", joined)
		}
	})
}
