//go:build long

package authz

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// localReads are the command lines that a member answers from its own state.
var localReads = []string{
	"coordctl get k --consistency s",
	"coordctl get k --consistency s --stream",
	"coordctl txn <<< \nget k --consistency s\n\n\n",
	"coordctl member list --consistency s",
	"coordctl member keep",
	"coordctl member plan",
	"coordctl endpoint status",
	"coordctl endpoint hashkv",
	"coordctl snapshot save backup.db",
}

// moreLines have no row of their own in commands, or only one that writes.
var moreLines = []string{
	"coordctl get k --at 0s", "coordctl limit", "coordctl retention", "coordctl semaphore limit pool",
	"coordctl elect --listen office", "coordctl locks --watch", "locksmithctl policy", "locksmithctl hold",
	"coordctl run --lock a -- true", "coordctl locks ask a --reason test", "coordctl locks break a --reason test --force",
}

// withoutState are the rows of commands that tell nothing about the state of the cluster.
var withoutState = []string{"coordctl downgrade cancel", "coordctl defrag", "coordctl fence schema postgres", "locksmithctl start-slot release"}

// statusLine always answers, and says what it cannot know.
const statusLine = "coordctl status members locks jobs"

const outOfDate = "may be out of date"

// TestCommandsAtACutOffMember runs every command as root at a member of a protected cluster that has missed a write. The
// command must warn, or give no answer. TestEveryCommandHasARow keeps the list complete.
func TestCommandsAtACutOffMember(t *testing.T) {
	t.Parallel()
	p := harness.StartProtected(t, 3, "--bcrypt-cost=4")
	p.NewCredentials(t, "admin", "--role", "root")
	p.Coordctl(t, "put", "k", "old")
	at := &memberShell{p, p.Members[0]}
	for _, line := range localReads {
		harness.Await(t, line+" warns in a healthy cluster", func() bool { // a busy machine may cause an election
			_, stderr, err := at.run(t, line, time.Minute)
			return err == nil && stderr == ""
		})
	}

	at.member.Stop()
	harness.Await(t, "the others take no write", func() bool {
		other := &memberShell{p, p.Members[1]}
		_, _, putErr := other.run(t, "coordctl put k new", time.Minute)
		_, _, saveErr := other.run(t, "coordctl snapshot save backup.db", time.Minute)
		return putErr == nil && saveErr == nil
	})
	backup := filepath.Join(p.Dir, "backup.db")
	newer, err := datatool.InspectSnapshot(backup)
	testenv.Must(t, err)
	p.Kill()
	for _, line := range []string{"check data", "debug db", "debug hash", "debug wal"} {
		at.wantWarning(t, "coordctl "+line+" --data-dir "+at.member.DataDir, "Its store has its last change from ")
	}
	testenv.Must(t, at.member.Start())
	harness.Await(t, "the survivor does not answer", func() bool {
		stdout, _, _ := at.run(t, localReads[0], time.Minute)
		return stdout == "k\nold\n"
	})

	for _, line := range localReads {
		at.wantWarning(t, line, at.member.Name+` has no leader\. It has revision \d+, and its last change is from `)
	}
	if kept, err := datatool.InspectSnapshot(fmt.Sprintf("%s.revision-%d", backup, newer.Revision)); err != nil || kept != newer {
		t.Errorf("the newer backup %+v is not kept: %+v, %v", newer, kept, err)
	}
	out, err := p.Command(t, harness.Coordctl, "--credentials", "admin", "--dial-timeout", "200ms", "snapshot", "save", "unnamed.db").CombinedOutput()
	if err == nil || !bytes.Contains(out, []byte("name it in --endpoints")) {
		t.Errorf("a save that names no member: %v, want a failure with advice\n%s", err, out)
	}
	out, err = p.Command(t, harness.Coordctl, "--credentials", "admin", "get", "k").CombinedOutput()
	if err == nil || !bytes.Contains(out, []byte("the member has no leader")) {
		t.Errorf("a read with a login: %v, want a failure that names the missing leader\n%s", err, out)
	}
	if stdout, _, err := at.run(t, "coordctl secret status", time.Minute); err == nil {
		t.Errorf("secret status succeeds:\n%s", stdout)
	}
	stdout, _, err := at.run(t, statusLine, time.Minute)
	if err == nil || !strings.Contains(stdout, "no_quorum") || !regexp.MustCompile(`\nlocks +unknown .*\njobs +unknown `).MatchString(stdout) {
		t.Errorf("%s: %v, want the lost quorum, and nothing about locks and jobs\n%s", statusLine, err, stdout)
	}
	at.wantNoAnswers(t)
}

// memberShell runs commands with the secret at one member.
type memberShell struct {
	*harness.Protected
	member *cluster.Member
}

// run gives a command line a timeout, and kills a command that waits much longer.
func (s *memberShell) run(t *testing.T, line string, timeout time.Duration) (stdout, stderr string, err error) {
	t.Helper()
	line, input, _ := strings.Cut(line, " <<< ")
	args := strings.Fields(strings.NewReplacer("$id", "1", "$member", s.member.Name).Replace(line))
	ctx, cancel := context.WithTimeout(t.Context(), 3*timeout)
	defer cancel()
	access := []string{"--secret-file", s.SecretFile, "--endpoints", s.member.ClientURL}
	cmd := exec.CommandContext(ctx, testenv.Program(t, args[0]), append(access, args[1:]...)...)
	cmd.Env = harness.BareEnviron("COORDCTL_COMMAND_TIMEOUT="+timeout.String(), "LOCKSMITHCTL_TIMEOUT="+timeout.String(),
		"INVOCATION_ID="+strings.Repeat("a", 32), "RUNTIME_DIRECTORY="+s.agentless(t), "DBUS_SYSTEM_BUS_ADDRESS=unix:path="+s.Dir+"/no-bus")
	var out, errs bytes.Buffer
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = s.Dir, strings.NewReader(input), &out, &errs
	err = cmd.Run()
	return out.String(), errs.String(), err
}

// agentless returns a runtime directory with which locksmithctl asks no agent.
func (s *memberShell) agentless(t *testing.T) string {
	t.Helper()
	dir := filepath.Join(s.Dir, "locksmith")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Error(err)
	}
	return dir
}

// wantWarning checks that a command answers, with one warning that matches a pattern.
func (s *memberShell) wantWarning(t *testing.T, line, pattern string) {
	t.Helper()
	stdout, stderr, err := s.run(t, line, time.Minute)
	if err != nil || stdout == "" || strings.Count(stderr, outOfDate) != 1 || !regexp.MustCompile(pattern).MatchString(stderr) {
		t.Errorf("%s: %v, want an answer and one warning with %q\n%s%s", line, err, pattern, stdout, stderr)
	}
}

// wantNoAnswers checks that all commands but status and the local reads fail, or wait without an answer.
func (s *memberShell) wantNoAnswers(t *testing.T) {
	t.Helper()
	lines := slices.Clone(moreLines)
	for _, c := range commands {
		line := strings.TrimSuffix(c.line, " --cluster") // the stopped members would let it fail anyway
		if strings.Contains(line, "ctl ") && line != statusLine && !slices.Contains(slices.Concat(lines, localReads, withoutState), line) {
			lines = append(lines, line)
		}
	}
	for some := range slices.Chunk(lines, 32) {
		var running sync.WaitGroup
		for _, line := range some {
			running.Go(func() {
				stdout, stderr, err := s.run(t, line, time.Second)
				if err == nil || stdout != "" {
					t.Errorf("%s answers: %v\n%s%s", line, err, stdout, stderr)
				}
			})
		}
		running.Wait()
	}
}

// TestWarningsComeAndGo asks a voter, a learner and an observer before and after the majority is lost.
// A mirror warns meanwhile, and continues afterwards.
func TestWarningsComeAndGo(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 2, Plain: true}) // a login would need a majority
	voter, other := c.Members[0], c.Members[1]
	client := harness.NewClient(t, voter.ClientURL)
	observer := harness.StartObserver(t, c)
	learner, _ := harness.AddMember(t, c, client, true)
	harness.StartReady(t, learner)
	awaitWarning := func(pattern string) {
		t.Helper()
		for _, m := range []*cluster.Member{voter, learner, observer} {
			harness.AwaitEvery(t, time.Second/2, m.Name+" does not print "+pattern, func() bool {
				var stderr bytes.Buffer
				cmd := harness.Command(t, harness.Coordctl, "--endpoints", m.ClientURL, "endpoint", "status")
				cmd.Env, cmd.Stderr = harness.BareEnviron(), &stderr
				return cmd.Run() == nil && regexp.MustCompile(pattern).Match(stderr.Bytes())
			})
		}
	}
	awaitWarning("^$")

	log, err := os.Create(filepath.Join(t.TempDir(), "mirror.log"))
	testenv.Must(t, err)
	defer log.Close()
	copies := harness.StartSpec(t, cluster.Spec{Size: 1, Plain: true}).Endpoints()[0]
	mirror := exec.CommandContext(t.Context(), testenv.Program(t, "coordctl"), "--endpoints", voter.ClientURL, "make-mirror", "--prefix", "a/", copies)
	mirror.Env, mirror.Stderr = harness.BareEnviron(), log
	testenv.Must(t, mirror.Start())
	t.Cleanup(func() { _ = mirror.Wait() }) // it is killed
	harness.Put(t, client, "a/1", "")
	destination := harness.NewClient(t, copies)
	harness.AwaitKeys(t, destination, "a/", 1)

	other.Kill()
	awaitWarning(outOfDate + `: \w+ has had no leader for \d`)
	harness.Await(t, "the mirror does not warn", func() bool { return bytes.Contains(harness.ReadFile(t, log.Name()), []byte(outOfDate)) })

	harness.StartReady(t, other)
	harness.Put(t, client, "a/2", "")
	harness.AwaitKeys(t, destination, "a/", 2)
	awaitWarning("^$")
}
