package action

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/control"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/services"
)

// withoutElections is the store as the role reboots sees it.
type withoutElections struct{ clientv3.KV }

func (kv withoutElections) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	if strings.HasPrefix(key, recipes.DefaultElectionPrefix) {
		return nil, rpctypes.ErrPermissionDenied
	}
	return kv.KV.Get(ctx, key, opts...)
}

func usualMachine() *Machine {
	var usual config.Config
	usual.Defaults()
	return &Machine{Agent: control.SettingsOf(&usual)}
}

// connect gives a machine its store, as a command does. notes gets the warnings and the progress.
func connect(m *Machine, store *clientv3.Client, group *slots.Group, notes io.Writer) {
	m.Store, m.Prefix, m.Group, m.Timeout = store, slots.DefaultPrefix, group, time.Minute
	m.Warn = func(text string) { fmt.Fprintln(notes, text) }
	m.Report = m.Warn
}

func TestLockOfAnotherMachineObeysItsStandbys(t *testing.T) {
	store, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{coorddtest.Start(t)}, Timeout: time.Minute})
	testenv.Must(t, err)
	t.Cleanup(func() { store.Close() })
	group, err := slots.NewGroup(store, slots.DefaultPrefix, slots.DefaultGroup)
	testenv.Must(t, err)
	group.DryRun()

	enroll := func(id string) *services.Candidacy {
		session, err := recipes.NewSession(t.Context(), store, nil)
		testenv.Must(t, err)
		t.Cleanup(session.Detach)
		c := services.NewCandidacy(session, "scheduler", id)
		testenv.Must(t, c.Enroll(t.Context()))
		return c
	}
	lock := func(id string, force bool) (string, error) {
		var notes strings.Builder
		m := usualMachine()
		connect(m, store, group, &notes)
		m.DryRun, m.Force = true, force
		_, err := m.Lock(t.Context(), id, "")
		return notes.String(), m.ExplainLock(err)
	}
	passes := func(id string, force bool, warning string) {
		t.Helper()
		if notes, err := lock(id, force); err != nil || !strings.Contains(notes, warning) {
			t.Errorf("lock %s returns %v and warns %q, want %q", id, err, notes, warning)
		}
	}

	enroll("b")
	passes("b", false, "scheduler has no other candidate")
	standby := enroll("c")
	passes("b", false, "")

	testenv.Must(t, standby.Leave(t.Context(), "stopped"))
	_, err = lock("b", false)
	if refused, ok := errors.AsType[*Error](err); !ok || !refused.Reasons.Has(reason.Standby) {
		t.Errorf("lock of the last ready candidate returns %v", err)
	}
	passes("b", true, "ignoring the rule standby")
	passes("c", false, "")
	passes("no-candidate", false, "")

	store.KV = withoutElections{store.KV}
	passes("b", false, "cannot tell whether a service under lock-leader@ needs b")
}

func TestHintSaysThatForceDoesNotPassTheLimits(t *testing.T) {
	hint := usualMachine().howToOverride(rules.Lock, reason.List{{Code: reason.Quorum}})
	if !strings.Contains(hint, "add --force. The limits still apply") {
		t.Errorf("the hint is %q", hint)
	}
}
