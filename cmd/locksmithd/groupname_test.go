package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// TestMistypedGroup: a machine does not get a slot of its own by a mistake in the name of its group. Once the group
// exists, it works under that very name.
func TestMistypedGroup(t *testing.T) {
	endpoint, group := newGroup(t)
	if _, err := group.SetMax(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{endpoint}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	// The second agent finds the slot that the first has left in another group.
	for _, test := range [][2]string{{"default  # all", "has a comment"}, {"Default", "looks like the group"}} {
		name, cause := test[0], test[1]
		rebooted := filepath.Join(t.TempDir(), "rebooted")
		p := start(t, []string{"LOCKSMITHD_GROUP=" + name}, "--endpoint", endpoint, "--reboot-command=touch "+rebooted)
		for deadline := time.Now().Add(time.Minute); !strings.Contains(p.stderr.String(), "step failed"); time.Sleep(10 * time.Millisecond) {
			if _, err := os.Stat(rebooted); err == nil || time.Now().After(deadline) {
				t.Fatalf("the agent accepts the group %q:\n%s", name, p.stderr)
			}
		}
		mistyped, err := slots.NewGroup(client, slots.DefaultPrefix, name)
		if err != nil {
			t.Fatal(err)
		}
		if has, err := mistyped.HasMachines(t.Context()); has || err != nil || !strings.Contains(p.stderr.String(), cause) {
			t.Fatalf("group %q has machines: %v, %v; want none, and %q in:\n%s", name, has, err, cause, p.stderr)
		}
		if _, err := mistyped.SetMax(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		p.exits(0, "it is a separate group")
		if _, err := os.Stat(rebooted); err != nil {
			t.Errorf("the machine of group %q does not reboot: %v", name, err)
		}
	}
}
