package harness

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
)

// Protected is a cluster with a secret.
type Protected struct {
	*cluster.Cluster
	SecretFile string
	Dir        string // in which commands run
}

// NewSecretFile returns a file with a new secret.
func NewSecretFile(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secret")
	testenv.Must(t, os.WriteFile(file, []byte(secret.New()+"\n"), 0o600))
	return file
}

// StartProtected runs a cluster with a secret until the test ends. Its users are off.
func StartProtected(t *testing.T, size int, flags ...string) *Protected {
	t.Helper()
	file := NewSecretFile(t)
	return &Protected{StartSpec(t, cluster.Spec{Size: size, SecretFile: file, Flags: flags}), file, t.TempDir()}
}

// Command returns a command of coordctl or locksmithctl that has no access but what args give, and the patience for a busy machine.
func (p *Protected) Command(t *testing.T, program string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := Command(t, program, args...)
	cmd.Dir, cmd.Env = p.Dir, BareEnviron("COORDCTL_COMMAND_TIMEOUT=1m", "COORDCTL_DIAL_TIMEOUT=1m", "LOCKSMITHCTL_TIMEOUT=1m")
	return cmd
}

// AsRoot returns the flags with which coordctl and locksmithctl use the secret.
func (p *Protected) AsRoot() []string {
	return []string{"--secret-file", p.SecretFile, "--endpoints", strings.Join(p.Endpoints(), ",")}
}

// Coordctl runs coordctl with the secret, and returns all that it prints. It must succeed.
func (p *Protected) Coordctl(t *testing.T, args ...string) string {
	t.Helper()
	out, err := p.Command(t, Coordctl, append(p.AsRoot(), args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("coordctl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// NewCredentials returns the folder of a new user.
func (p *Protected) NewCredentials(t *testing.T, user string, flags ...string) string {
	t.Helper()
	p.Coordctl(t, append([]string{"credentials", "new", user}, flags...)...)
	return filepath.Join(p.Dir, user)
}
