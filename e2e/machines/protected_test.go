//go:build long

package machines_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// newProtectedRollout is [newRollout] with one member, which has a secret. All agents have only the role reboots.
func newProtectedRollout(t *testing.T, size int, adjust ...func(*machines.Spec)) *rollout {
	t.Helper()
	const user, folder = "machine", "/etc/locksmith/credentials/"
	keys, password := harness.NewSecretFile(t), rand.Text()
	r := &rollout{T: t, Fleet: newFleet(t), access: []string{"--secret-file", keys}}
	ca := r.coordctl("secret", "ca", keys)
	r.addMachines("https", size, 1, append(adjust, func(s *machines.Spec) {
		s.Files[folder+"endpoints"], s.Files[folder+"ca.pem"] = r.endpoints[0], ca
		s.Files[folder+"user"], s.Files[folder+"password"] = user, password
		s.Files["/etc/tmpfiles.d/access.conf"] = "z " + folder + "password 0600\n"
		if _, isMember := s.Programs["/usr/bin/coordd"]; isMember {
			s.Files[secretFile] = string(harness.ReadFile(t, keys))
			s.Files["/etc/tmpfiles.d/access.conf"] += "z " + secretFile + " 0640 root coordd\n"
			s.Files["/etc/coordd/coordd.env"] += "COORDD_BCRYPT_COST=4\nCOORDD_SECRET_FILE=" + secretFile + "\n"
		}
	}))
	r.boot()
	r.coordctl("user", "add", user+":"+password)
	r.coordctl("credentials", "grant", user, "--role", "reboots")
	r.coordctl("auth", "enable")
	root, err := secret.RootConfig(keys)
	testenv.Must(t, err)
	r.connectWith(root)
	return r
}

// coordctl runs a command on the host as root of the store, and returns its standard output.
func (r *rollout) coordctl(args ...string) string {
	r.Helper()
	cmd := harness.Command(r.T, harness.Coordctl, append(args, r.access...)...)
	cmd.Env = harness.BareEnviron("COORDCTL_COMMAND_TIMEOUT=1m", "COORDCTL_ENDPOINTS="+strings.Join(r.endpoints, ","))
	cmd.Stderr = r.Output()
	out, err := cmd.Output()
	testenv.Must(r.T, err)
	return string(out)
}
