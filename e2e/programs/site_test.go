//go:build long

package programs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// site is the machine of HAProxy and of all clients. The members have networks of their own, and share its files.
type site struct {
	t      *testing.T
	dir    string   // in which commands run
	copies []string // the commands that have copied files to clients
}

func newSite(t *testing.T) *site {
	testenv.NeedRoot(t)
	for _, program := range []string{"bash", "ip", "mount", "curl", "haproxy", "prometheus", "python3", "node"} {
		testenv.NeedProgram(t, program)
	}
	t.Setenv("PATH", testenv.Bin(t)+":"+os.Getenv("PATH"))
	t.Setenv("NO_PROXY", "*")
	s := &site{t: t, dir: t.TempDir()}
	s.run(string(harness.ReadFile(t, "testdata/site.sh")))
	t.Cleanup(func() {
		testenv.Must(t, exec.Command("bash", "-ec", "ip link delete bridge; umount --lazy /etc /run").Run())
	})
	return s
}

// command returns a script that ends with the test at the latest.
func (s *site) command(script string) *exec.Cmd {
	cmd := exec.CommandContext(s.t.Context(), "bash", "-ec", script)
	cmd.Dir, cmd.Env = s.dir, harness.BareEnviron("COORDCTL_COMMAND_TIMEOUT=1m", "COORDCTL_DIAL_TIMEOUT=1m")
	return cmd
}

// run runs a script that must succeed.
func (s *site) run(script string) {
	s.t.Helper()
	if out, err := s.command(script).CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// await repeats a script until it succeeds and prints a text.
func (s *site) await(script, text string) {
	s.t.Helper()
	await(s.t, fmt.Sprintf("%s prints %q", script, text), func() error {
		cmd := s.command(script)
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), text) {
			return fmt.Errorf("%s: %s", cmd.ProcessState, out)
		}
		return nil
	})
}

// onMember runs each line on the first member until it succeeds, or finds what an attempt without an answer has created.
func (s *site) onMember(lines string) {
	s.t.Helper()
	for line := range strings.Lines(lines) {
		s.await(fmt.Sprintf("{ ip netns exec m1 %s; } 2>errors || { cat errors; grep -q 'already exists' errors; }", strings.TrimSpace(line)), "")
	}
}

// deliver copies a file or folder of the operator to a client's user, now and in each deliverAgain. No client sees half a file.
func (s *site) deliver(from, to, owner string) {
	s.t.Helper()
	script := fmt.Sprintf(`for file in $(find %s -type f); do
		install -m 600 -o %s "$file" /etc/delivered
		copy=%s${file#%[1]s}
		mkdir -p "${copy%%/*}"
		mv /etc/delivered "$copy"
	done`, from, owner, to)
	s.copies = append(s.copies, script)
	s.run(script)
}

func (s *site) deliverAgain() { s.t.Helper(); s.run(strings.Join(s.copies, "\n")) }

// service is a program that runs until the test ends.
type service struct {
	site *site
	line string
	log  *os.File
	cmd  *exec.Cmd
}

// startService runs a command line. If the test fails, it shows the end of its output.
func (s *site) startService(name, line string) *service {
	log, err := os.Create(filepath.Join(s.dir, name+".log"))
	testenv.Must(s.t, err)
	v := &service{site: s, line: line, log: log}
	v.start()
	s.t.Cleanup(func() {
		v.kill()
		log.Close()
		if text := harness.ReadFile(s.t, log.Name()); s.t.Failed() {
			s.t.Logf("the log of %s ends with\n%s", name, text[max(0, len(text)-3000):])
		}
	})
	return v
}

func (v *service) start() {
	v.cmd = v.site.command("exec " + v.line)
	v.cmd.Stdout, v.cmd.Stderr = v.log, v.log
	testenv.Must(v.site.t, v.cmd.Start())
}

func (v *service) kill() {
	_ = v.cmd.Process.Kill() // it may have ended
	_ = v.cmd.Wait()         // reports the signal
}

func (v *service) restart() { v.kill(); v.start() }
