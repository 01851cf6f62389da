package host

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
)

// TestCordonRace: an operator cordons the node after the agent has read it. The agent's patch names the old version, and
// fails. The agent must then leave the cordon as the operator's.
func TestCordonRace(t *testing.T) {
	h, trace, _ := runner(t, config.Hooks{})
	h.Settings.Kubernetes = config.Kubernetes{Drain: true, Node: "n"}
	t.Setenv("CHANGED", filepath.Join(t.TempDir(), "changed"))
	hosttest.FakePrograms(t, map[string]string{"kubectl": `echo "$1" >> $TRACE
		case "$*" in
		get*) if [ -e $CHANGED ]; then printf 8,true,,True,b; else printf 7,,,True,b; fi ;;
		patch*'"resourceVersion":"7"'*) touch $CHANGED; exit 1 ;;
		esac`})
	for _, side := range []string{"before", "after"} {
		if err := h.Hooks(t.Context(), side, nil, nil); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := strings.Join(trace(), " "), "get patch get drain get"; got != want {
		t.Errorf("the agent ran kubectl %s, want %s", got, want)
	}
}

// TestDrainFails: the error has kubectl's reason, not its warning.
func TestDrainFails(t *testing.T) {
	h, _, _ := runner(t, config.Hooks{Timeout: time.Minute})
	h.Settings.Kubernetes = config.Kubernetes{Drain: true, Node: "n"}
	hosttest.FakePrograms(t, map[string]string{"kubectl": `[ $1 != drain ] || { printf 'Warning: ignoring DaemonSets\ncannot delete the pod\n' >&2; exit 1; }`})
	const want = "hooks: before: kubectl drain: exit code 1: cannot delete the pod"
	if err := h.Hooks(t.Context(), "before", nil, nil); err == nil || err.Error() != want {
		t.Errorf("Hooks returned %v, want %s", err, want)
	}
}
