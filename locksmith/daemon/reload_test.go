package daemon

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/locksmith/config"
)

// TestFileThatIsBeingWritten has the agent read its file at the moment when an editor has emptied it. Then
// the machine is renamed.
func TestFileThatIsBeingWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const freeze = "blackouts: [{from: 2000-01-01, to: 2200-01-01}]\n"
		dir := t.TempDir()
		set := func(settings string) {
			if err := os.WriteFile(dir+"/own.yaml", []byte("strategy: reboot\nmachine: {id: m1}\n"+settings), 0o600); err != nil {
				t.Error(err)
			}
		}
		set(freeze)
		r := &reloader{input: config.Input{Root: dir, File: dir + "/own.yaml"}, log: discardLog(), serve: func(*agentSetup) error { return nil }}
		r.seen = read(r.input)
		first, err := newAgentSetup(new(r.seen.config), r.log, nil, openStore)
		if err != nil {
			t.Fatal(err)
		}
		r.current.Store(first)
		set("")
		time.AfterFunc(settleTime/2, func() { set(freeze) })
		if p, _ := r.refresh(); len(p.Settings.Blackouts) == 0 {
			t.Error("the agent has lost its blackout")
		}
		if p, invalid := r.refresh(); p != first || invalid != nil {
			t.Errorf("the file is as before, but the settings are others, or invalid: %v", invalid)
		}
		r.seen.hostname = "an earlier name"
		if p, invalid := r.refresh(); p == first || invalid != nil {
			t.Errorf("the agent keeps its setup after a change of the host name: %v", invalid)
		}
	})
}
