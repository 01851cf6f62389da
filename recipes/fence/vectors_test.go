package fence

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"testing"
)

// vectors is vectors.json, which the implementations in all languages must agree with.
type vectors struct {
	Tokens []struct { // in ascending order of their sort keys
		Text, Cluster, Epoch, Mode, Revision, Slot, Resource, Key string
		SortKey                                                   string `json:"sort_key"`
	}
	Malformed []string
	Names     []struct{ Name, Resource string }
	Checks    []struct {
		Name  string
		Steps []struct {
			Token  Token
			Result string
		}
	}
}

func readVectors(t *testing.T) (v vectors) {
	t.Helper()
	text, err := os.ReadFile("vectors.json")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &v); err != nil {
		t.Fatal(err)
	}
	if min(len(v.Tokens), len(v.Malformed), len(v.Names), len(v.Checks)) == 0 {
		t.Fatal("a part of the vectors is empty")
	}
	return v
}

func TestVectorsOfTokens(t *testing.T) {
	v := readVectors(t)
	before := Token{}.SortKey()
	for _, want := range v.Tokens {
		token, err := Parse(want.Text)
		if err != nil {
			t.Fatal(err)
		}
		f, got := token.Fields(), want
		got.Cluster, got.Epoch, got.Revision = fmt.Sprintf("%016x", f.Cluster), fmt.Sprint(f.Epoch), fmt.Sprint(f.Revision)
		got.Mode, got.Slot, got.Resource, got.Key, got.SortKey = f.Mode.String(), f.Slot, f.Resource, f.Key, token.SortKey()
		if got != want || got.SortKey <= before {
			t.Errorf("got %+v, want %+v, after %q", got, want, before)
		}
		before = got.SortKey
	}
	for _, text := range v.Malformed {
		if _, err := Parse(text); !errors.Is(err, ErrMalformed) {
			t.Errorf("Parse(%q): %v", text, err)
		}
	}
	for _, want := range v.Names {
		if got := mustNew(t, Fields{Mode: Exclusive, Revision: 1, Resource: want.Name}).Fields().Resource; got != want.Resource {
			t.Errorf("the resource of %q is %q, want %q", want.Name, got, want.Resource)
		}
	}
}

func TestVectorsOfChecks(t *testing.T) {
	results := map[string]error{"ok": nil, "stale": ErrStale, "incomparable": ErrIncomparable}
	for _, check := range readVectors(t).Checks {
		var mark Mark
		for i, step := range check.Steps {
			var err error
			if mark, err = mark.Admit(step.Token); !errors.Is(err, results[step.Result]) {
				t.Errorf("%s, step %d: %v, want %s", check.Name, i+1, err, step.Result)
			}
		}
	}
}
