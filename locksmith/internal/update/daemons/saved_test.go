package daemons_test

import (
	"encoding/json"
	"os"
	"reflect"
	"testing"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
)

func saveAndLoad(list daemons.List) (loaded daemons.List) {
	must.Succeed(json.Unmarshal(must.Get(json.Marshal(list)), &loaded))
	return loaded
}

// keysOf returns the entries of a saved list as any program sees them.
func keysOf(text []byte) (entries []map[string]any) {
	must.Succeed(json.Unmarshal(text, &entries))
	return entries
}

// The file has entries that the code of release 05156552 has written in the situations of this package's tests.
func TestListWithFlagsOpensWhole(t *testing.T) {
	text := must.Get(os.ReadFile("testdata/05156552.json"))
	var list daemons.List
	must.Succeed(json.Unmarshal(text, &list))

	again := keysOf(must.Get(json.Marshal(list)))
	for i, want := range keysOf(text) {
		if want["broken"] == true {
			delete(want, "flaky") // it had no effect then
		}
		if !reflect.DeepEqual(again[i], want) {
			t.Errorf("the entry %v is saved again as %v", want, again[i])
		}
	}
}

func TestFlagsBecomeStates(t *testing.T) {
	for text, want := range map[string]daemons.Daemon{
		`{}`:                                       {},
		`{"flaky":true}`:                           {Before: daemons.Flaky},
		`{"broken":true,"flaky":true}`:             {Before: daemons.Broken},
		`{"broken":true,"was_stopped":true}`:       {Before: daemons.Stopped},
		`{"had_failed":true}`:                      {Before: daemons.Died},
		`{"new":true}`:                             {Before: daemons.New},
		`{"starts_at_boot":true}`:                  {Boot: daemons.Enabled},
		`{"starts_at_boot":true,"may_leave":true}`: {Boot: daemons.PulledIn},
		`{"judged":true}`:                          {Progress: daemons.Judged},
		`{"judged":true,"retried":true}`:           {Progress: daemons.Retried},
	} {
		var got daemons.Daemon
		must.Succeed(json.Unmarshal([]byte(text), &got))
		if got != want {
			t.Errorf("%s is read as %+v, want %+v", text, got, want)
		}
	}
}

// After a downgrade, the agent would take a oneshot service for a dead daemon, and would start a mount.
func TestReleaseWithoutKindsSkipsOneshotsAndMounts(t *testing.T) {
	list := daemons.List{{Name: "nftables.service", Kind: daemons.Oneshot}, {Name: "srv.mount", Kind: daemons.Mount}}
	for _, entry := range keysOf(must.Get(json.Marshal(list))) {
		if entry["broken"] != true {
			t.Errorf("a release without kinds would judge %v", entry)
		}
	}

	if got := saveAndLoad(list); !reflect.DeepEqual(got, list) {
		t.Errorf("the list is read as %+v, want %+v", got, list)
	}
}
