package fence

import (
	"context"
	"errors"
	"testing"
)

func begin(t *testing.T, g *Guard, token Token) *Request {
	t.Helper()
	_, r, err := g.Begin(t.Context(), token)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestRequestThatIsNotAcceptedDisturbsNobody(t *testing.T) {
	genuine := tokenOf(t, Exclusive, 5)
	for what, change := range map[string]func(*Fields){
		"later revision": func(f *Fields) { f.Revision++ },
		"later epoch":    func(f *Fields) { f.Epoch++ },
		"other cluster":  func(f *Fields) { f.Cluster++ },
	} {
		g := NewGuard(resource)
		r := begin(t, g, changed(t, genuine, change))
		meanwhile := g.Advance(genuine)
		r.End()
		if err := errors.Join(meanwhile, g.Advance(genuine)); err != nil {
			t.Errorf("%s: %v", what, err)
		}
		if left := len(g.slots[""].requests); left != 0 {
			t.Errorf("%s: the guard keeps %d requests", what, left)
		}
	}
}

// The former holder writes while the next one reads. Neither the answer nor a write may build on that read.
func TestOutdatedReadIsRepeated(t *testing.T) {
	former, next := tokenOf(t, Exclusive, 5), tokenOf(t, Exclusive, 7)
	for what, use := range map[string]func(*Guard, *Request) error{
		"answer": func(_ *Guard, r *Request) error { return r.Accept() },
		"write":  func(g *Guard, _ *Request) error { return g.Do(next, func() error { return nil }) },
	} {
		g := NewGuard(resource)
		r := begin(t, g, next)
		if err := g.Advance(former); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := use(g, r); !errors.Is(err, ErrTryAgain) {
				t.Errorf("%s after an outdated read: %v", what, err)
			}
		}
		r.End()
		repeated := begin(t, g, next)
		if err := g.Advance(former); !errors.Is(err, ErrStale) {
			t.Errorf("%s: the former holder writes during the repeated request: %v", what, err)
		}
		if err := use(g, repeated); err != nil {
			t.Errorf("%s, repeated: %v", what, err)
		}
	}
}

func TestRequestIsAcceptedWithinAWrite(t *testing.T) {
	g := NewGuard(resource)
	if err := g.Do(tokenOf(t, Exclusive, 6), begin(t, g, tokenOf(t, Exclusive, 5)).Accept); err != nil {
		t.Error(err)
	}
}

func TestIdleOutdatedRequestIsCanceled(t *testing.T) {
	g, next := NewGuard(resource), tokenOf(t, Exclusive, 7)
	ctx, idle, err := g.Begin(t.Context(), next)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(g.Advance(tokenOf(t, Exclusive, 5)), ctx.Err()); err != nil {
		t.Fatal(err)
	}
	if err := g.Advance(next); !errors.Is(err, ErrTryAgain) || !errors.Is(context.Cause(ctx), ErrTryAgain) {
		t.Errorf("the holder's write returns %v, and the idle request has %v", err, context.Cause(ctx))
	}
	idle.End()
	if err := g.Advance(next); err != nil {
		t.Error(err)
	}
}

// A writer is accepted after a later reader. It still supersedes the readers before it.
func TestRequestsAreAcceptedInAnyOrder(t *testing.T) {
	g := NewGuard(resource)
	writer, reader := begin(t, g, tokenOf(t, Exclusive, 5)), begin(t, g, tokenOf(t, Shared, 7))
	if err := errors.Join(reader.Accept(), writer.Accept()); err != nil {
		t.Fatal(err)
	}
	for token, want := range map[Token]error{
		tokenOf(t, Shared, 4): ErrStale, tokenOf(t, Shared, 6): nil, tokenOf(t, Exclusive, 6): ErrStale, tokenOf(t, Exclusive, 8): nil,
	} {
		if err := g.Check(token); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", token, err, want)
		}
	}
}
