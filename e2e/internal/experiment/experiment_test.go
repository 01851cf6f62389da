package experiment

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/must"
)

func TestFirstErrorEndsTrial(t *testing.T) {
	broken := errors.New("broken")
	var did []string
	err := Run(t.Context(), func(t *T) {
		t.Cleanup(func() { did = append(did, "cleaned up") })
		t.Check(nil)
		did = append(did, "began")
		t.Check(broken)
		did = append(did, "went on")
	})
	if !errors.Is(err, broken) || len(did) != 2 || did[1] != "cleaned up" {
		t.Errorf("Run returned %v after the steps %q", err, did)
	}
	if err := Run(t.Context(), func(*T) {}); err != nil {
		t.Errorf("Run returned %v for an experiment without errors", err)
	}
}

func TestSleepEndsWithContext(t *testing.T) {
	enough := errors.New("enough")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(enough)
	if err := Run(ctx, func(t *T) { t.Sleep(time.Hour) }); !errors.Is(err, enough) {
		t.Errorf("the pause ended with %v, want the context's cause", err)
	}
}

func TestEachEndsTrialAfterAllCalls(t *testing.T) {
	broken := errors.New("broken")
	var calls atomic.Int64
	err := Run(t.Context(), func(t *T) {
		t.Each(200, func(i int) {
			calls.Add(1)
			if i == 7 {
				must.Get(i, broken)
			}
		})
		t.Fatalf("went on")
	})
	if !errors.Is(err, broken) || calls.Load() != 200 {
		t.Errorf("Run returned %v after %d calls", err, calls.Load())
	}
}

func TestOtherPanicsPass(t *testing.T) {
	defer func() {
		if value := recover(); value != "bug" {
			t.Errorf("the panic is %v", value)
		}
	}()
	_ = Run(t.Context(), func(*T) { panic("bug") }) // does not return
}
