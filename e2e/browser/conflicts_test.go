package browser

import (
	"fmt"
	"maps"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// TestKeyConflicts lets another client change a key while the page asks whether to write it. No action may touch the new state.
func TestKeyConflicts(t *testing.T) {
	c := start(t, 1)
	store := connect(t, c)

	actions := []struct {
		button string
		begin  func(p *page, key string, earlier int64)
	}{
		{"Delete", func(p *page, _ string, _ int64) { p.press("Delete…") }},
		{"Save", func(p *page, _ string, _ int64) {
			p.press("Edit")
			p.fill("value", "mine")
			p.press("Review the change")
		}},
		{"Restore", func(p *page, key string, earlier int64) {
			p.visit(fmt.Sprintf("#/keys/?key=%s&revision=%d", key, earlier))
			p.press("Restore…")
			p.sees("Restore 1 key?")
		}},
		{"Import", func(p *page, key string, _ int64) {
			p.chooseFile(fmt.Appendf(nil, `{"keys": [{"key": %q, "value": "mine"}]}`, key))
			p.sees("Import 1 key?")
		}},
	}
	for _, action := range actions {
		for _, other := range []string{"changed", "recreated", "deleted"} {
			t.Run(action.button+"/"+other, func(t *testing.T) {
				key := t.Name()
				earlier := put(t, store, key, "earlier")
				put(t, store, key, "seen")
				p := open(t, c.Members[0].ClientURL, "#/keys/?key="+key)
				p.sees("written 2 times")
				action.begin(p, key, earlier)

				if other != "changed" {
					deleteKey(t, store, key)
				}
				if other != "deleted" {
					put(t, store, key, "seen")
				}
				want := contents(t, store, key)

				p.press(action.button)
				if action.button == "Delete" && other == "deleted" {
					p.sees("The key had already been deleted.")
				} else {
					p.sees("Nothing was written")
				}
				if got := contents(t, store, key); !maps.Equal(got, want) {
					t.Errorf("the store has %q, want %q", got, want)
				}
			})
		}
	}
}

func TestLimitConflict(t *testing.T) {
	c := start(t, 1)
	store := connect(t, c)
	setLimit := func(keys int64) {
		t.Helper()
		_, err := coordv1.NewSpaceClient(store.ActiveConnection()).Limit(harness.Context(t), &coordv1.LimitRequest{Prefix: []byte("app/"), MaxKeys: &keys})
		testenv.Must(t, err)
	}
	setLimit(10)

	p := open(t, c.Members[0].ClientURL, "#/space/")
	p.press("Change…")
	p.fill("keys", "20")
	setLimit(500)
	p.press("Set the limit")
	p.sees("not the one that you saw. The keys that begin with app/ have a limit of 500 keys.")
	p.sees("0 of 500")

	p.confirm("Set the limit")
	p.sees("0 of 20")
}

func TestCompactionConflict(t *testing.T) {
	c := start(t, 1)
	store := connect(t, c)
	chosen := put(t, store, "a", "1")
	later := put(t, store, "a", "2")

	p := open(t, c.Members[0].ClientURL, "#/cluster/")
	p.press("Compact…")
	p.fill("revision", fmt.Sprint(chosen))
	p.confirm("Show what it erases")
	p.sees("The history then begins")

	_, err := store.Compact(harness.Context(t), later)
	testenv.Must(t, err)
	p.press("Compact")
	p.sees(fmt.Sprintf("compacted meanwhile, and now begins at revision %d.", later))
}

func deleteKey(t *testing.T, store *clientv3.Client, key string) {
	t.Helper()
	_, err := store.Delete(harness.Context(t), key)
	testenv.Must(t, err)
}
