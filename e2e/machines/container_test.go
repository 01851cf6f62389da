//go:build long

package machines_test

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/machines"
)

// TestContainerWithTheBootIDOfItsHost checks that the agent notices a reboot that changes neither the boot ID nor the request.
func TestContainerWithTheBootIDOfItsHost(t *testing.T) {
	const request = "/etc/reboot-required"
	r := newRollout(t, 2, 1, settings("m2", "triggers: {sentinel_file: "+request+"}\n"), func(s *machines.Spec) {
		if s.Name == "m2" {
			delete(s.Files, "/etc/systemd/system/locksmithd.service.d/container.conf")
		}
	})
	m := r.Machines[1]
	m.WriteFile(request, "")
	r.awaitAgent(m, "blocked", "has already rebooted for this request")
	r.awaitReboots(m)
	if boots := m.Boots(); len(boots) != 2 {
		t.Errorf("the machine has the boots %v, want one reboot", boots)
	}
}
