package play

import (
	"context"
	"encoding/json"
	"testing"
	"time"
)

// TestRecorderIsBounded checks that the recorder keeps only the newest moments, and returns the oldest of them to a
// reader that asks for earlier ones.
func TestRecorderIsBounded(t *testing.T) {
	r := newRecorder(time.Now())
	r.addEvent(info, "before the first moment")
	for range maxMoments + 10 {
		r.add(Moment{})
	}
	moments, first := r.after(t.Context(), 0)
	if len(moments) != maxMoments || first != 10 {
		t.Errorf("a reader that asks from 0 on gets %d moments from %d on", len(moments), first)
	}
	if moments, first = r.after(t.Context(), maxMoments+9); len(moments) != 1 || first != maxMoments+9 {
		t.Errorf("the recorder returns %d moments from %d on, want only the last one", len(moments), first)
	}
	if moments, first = r.after(t.Context(), 1_000_000); len(moments) != maxMoments || first != 10 {
		t.Errorf("for a number beyond the last moment, the recorder returns %d moments from %d on", len(moments), first)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if moments, _ = r.after(ended, maxMoments+10); len(moments) != 0 {
		t.Errorf("after its context has ended, a reader gets %d new moments", len(moments))
	}
}

// TestEventsBelongToOneMoment checks that each event is in exactly one moment, so that the page shows it once.
func TestEventsBelongToOneMoment(t *testing.T) {
	r := newRecorder(time.Now())
	r.addEvent(info, "a")
	r.addEvent(bad, "b")
	r.add(Moment{})
	r.add(Moment{})
	moments, _ := r.after(t.Context(), 0)
	var got [2]Moment
	for i := range got {
		if err := json.Unmarshal(moments[i], &got[i]); err != nil {
			t.Fatal(err)
		}
	}
	if len(got[0].Events) != 2 || got[0].Events[1].Text != "b" || len(got[1].Events) != 0 {
		t.Errorf("the moments are %+v, want both events in the first one", got)
	}
}
