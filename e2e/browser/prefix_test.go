package browser

import (
	"fmt"
	"maps"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestDeletePrefix deletes more keys than one transaction can name, among them one with a lease, and none of their neighbours.
func TestDeletePrefix(t *testing.T) {
	c := start(t, 1)
	store := connect(t, c)
	neighbours := map[string]string{"/app": "", "/app0": "", "/apple/a": "", "/coordd/locks/a/1": ""}
	for key := range neighbours {
		put(t, store, key, "")
	}
	for first := 0; first < 1100; first += 100 {
		putMany(t, store, "/app/many/", first, 100)
	}
	lease, err := store.Grant(harness.Context(t), 3600)
	testenv.Must(t, err)
	revision := put(t, store, "/app/leased", "", clientv3.WithLease(lease.ID))

	p := open(t, c.Members[0].ClientURL, "#/live/")
	for _, screen := range []string{"#/keys/", "#/keys/~7", "#/keys//app/?find=many", fmt.Sprint("#/keys//app/?revision=", revision)} {
		p.visit(screen)
		p.awaitLoaded()
		if eval[bool](p, `document.body.innerText.includes("Delete these keys")`) {
			t.Errorf("%s offers to delete a prefix", screen)
		}
	}

	p.visit("#/keys//app/")
	p.sees("Delete these keys…")
	eval[any](p, `for (const _ of [1, 2]) [...document.querySelectorAll("button")].find((b) => b.innerText === "Delete these keys…").click()`)
	p.sees("Delete 1,101 keys that begin with /app/?")
	p.await(`document.activeElement.name === "number"`)
	p.sees("and 1,001 more")
	p.inspect("delete-prefix")
	p.fill("number", "1100")
	p.press("Delete")
	p.sees("Type 1,101 to delete these keys.")
	p.deleteCounted("1,101")
	p.sees("Deleted 1,101 keys.")
	p.sees("No key begins like this.")
	p.await(`!document.querySelector("dialog[open]")`) // the double click has opened only one
	if got := contents(t, store, "/"); !maps.Equal(got, neighbours) {
		t.Errorf("the store has %.20q, want %q", got, neighbours)
	}
	p.photograph("deleted-prefix")

	p.press("Delete these keys…")
	p.sees("there is nothing to delete")

	// The key of a lock needs a confirmation of its own. The page finds the deletion even without the answer.
	p.visit("#/keys//")
	eval[any](p, loseAnswers)
	p.press("Delete these keys…")
	p.sees("This deletes every key in the store.")
	p.sees("such as /coordd/locks/a/1")
	p.inspect("delete-coordination")
	p.deleteCounted("4")
	p.sees("Type force to delete the keys of locks, jobs or reboots too.")
	if got := contents(t, store, "/"); !maps.Equal(got, neighbours) {
		t.Errorf("before the second confirmation, the store has %q", got)
	}
	p.fill("force", "force")
	p.press("Delete")
	p.sees("Deleted 4 keys.")
	if got := contents(t, store, "/"); len(got) != 0 {
		t.Errorf("the store still has %q", got)
	}
}

// TestDeletePrefixFindsCoordination puts keys of several shapes behind more keys than one request returns.
func TestDeletePrefixFindsCoordination(t *testing.T) {
	c := start(t, 1)
	store := connect(t, c)
	for first := 0; first < 10_000; first += 100 {
		putMany(t, store, "/team/a/", first, 100)
	}

	lease, err := store.Grant(harness.Context(t), 3600)
	testenv.Must(t, err)

	for _, last := range []struct {
		key, value     string
		isCoordination bool
	}{
		{"/team/coordd/locks/a/1", "", true},
		{"/team/coordd/settings", "", false},
		{"/team/reboots/slots/holders/web/a", "{}", true},
		{"/team/nightly/ran", "2026-01-02T03:04:05Z", true},
		{"/team/nightly/ran", "yes", false},
		{fmt.Sprintf("/team/lock/%x", lease.ID), "", true},
		{"/team/lock/17", "", false},
	} {
		put(t, store, last.key, last.value, clientv3.WithLease(lease.ID))
		p := open(t, c.Members[0].ClientURL, "#/keys//team/")
		p.press("Delete these keys…")
		p.sees("Delete 10,001 keys")
		if asks := eval[bool](p, `Boolean(document.querySelector("[name=force]"))`); asks != last.isCoordination {
			t.Errorf("with %s = %q, the page asks separately: %t", last.key, last.value, asks)
		}
		deleteKey(t, store, last.key)
	}
}

// TestDeletePrefixConflicts lets another client write while the page asks.
func TestDeletePrefixConflicts(t *testing.T) {
	c := start(t, 1)
	store := connect(t, c)
	for _, other := range []struct{ name, deletes, puts string }{
		{"added", "", "c"}, {"changed", "", "a"}, {"removed", "a", ""}, {"recreated", "a", "a"}, {"renamed", "a", "c"},
	} {
		t.Run(other.name, func(t *testing.T) {
			prefix := other.name + "/"
			put(t, store, prefix+"a", "")
			put(t, store, prefix+"b", "")
			p := open(t, c.Members[0].ClientURL, "#/keys/"+prefix)
			p.press("Delete these keys…")
			p.sees("Delete 2 keys")

			if other.deletes != "" {
				deleteKey(t, store, prefix+other.deletes)
			}
			if other.puts != "" {
				put(t, store, prefix+other.puts, "")
			}
			want := contents(t, store, prefix)

			p.deleteCounted("2")
			p.sees("so nothing was deleted")
			p.sees(fmt.Sprintf("Delete %d key", len(want)))
			if got := contents(t, store, prefix); !maps.Equal(got, want) {
				t.Fatalf("the store has %q, want %q", got, want)
			}
			p.photograph("recount-" + other.name)

			put(t, store, "elsewhere", "") // is no conflict
			p.deleteCounted(fmt.Sprint(len(want)))
			p.sees(fmt.Sprintf("Deleted %d key", len(want)))
		})
	}
}

// deleteCounted answers the question about deleting a prefix.
func (p *page) deleteCounted(number string) {
	p.Helper()
	p.fill("number", number)
	p.press("Delete")
}
