//go:build long

package locks

import (
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// TestFleetLockObeysTheQuorum runs each server with TLS, as a user who is not root.
func TestFleetLockObeysTheQuorum(t *testing.T) {
	t.Parallel()
	for name, spec := range map[string]cluster.Spec{
		"coordd":          {Flags: []string{"--fleet-lock", "--fleet-lock-user", "fleetlock"}},
		"serve on coordd": {},
		"serve on etcd":   {Program: harness.Etcd},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			spec.Size = 3
			spec.NoUsers = true
			members := harness.StartSpec(t, spec).Members
			endpoint := members[0].ClientURL
			for _, m := range members {
				harness.MustRun(t, harness.Locksmithctl, "--endpoint", endpoint, "members", "claim", m.Name, m.Name)
			}
			withUsers(t, harness.NewClient(t, endpoint))
			base := endpoint + "/fleetlock"
			if spec.Flags == nil {
				base = startServe(t, "--endpoint", endpoint, "--etcd-username=fleetlock", "--etcd-password=fleetlock", "serve")
			}
			testFleetLockWithFrozenVoter(t, base, members[1], members[2])
		})
	}
}

func testFleetLockWithFrozenVoter(t *testing.T, base string, healthy, frozen *cluster.Member) {
	reboots := func(id string) {
		t.Helper()
		harness.Await(t, id+" gets no slot", func() bool {
			status, r, err := ask(harness.Context(t), base, "pre-reboot", id, "default")
			t.Log(id, status, r, err)
			return status == http.StatusOK
		})
		wantResponse(t, base, "steady-state", id, "default", 200, "")
	}
	reboots(healthy.Name)
	frozen.Signal(syscall.SIGSTOP)
	reboots("unclaimed")
	r := wantResponse(t, base, "pre-reboot", healthy.Name, "default", 409, "failed_lock_refused")
	if !strings.Contains(r.Value, frozen.Name+": ") {
		t.Errorf("the refusal %q does not name %s", r.Value, frozen.Name)
	}
	reboots(frozen.Name)
	frozen.Signal(syscall.SIGCONT)
	reboots(healthy.Name)
}
