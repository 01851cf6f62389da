//go:build long

package authz

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs/certtest"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
)

// command is a command line, the user who runs it, and what it does. In it, $id is the last lease or member that a command
// has created. After <<< is its standard input.
type command struct {
	as, line string
	outcome
}

// outcome is what a command prints: the reason why it fails, or text after which it is interrupted. The zero outcome is
// success.
type outcome struct{ fails, runs string }

// The user app has the permissions that docs/reference/authentication.md names for its programs. Only role root permits the other commands.
var commands = []command{
	{"app", "coordctl put app/a 1", outcome{}},
	{"app", "coordctl get --prefix app/", outcome{}},
	{"app", "coordctl txn <<< \nput app/b 2\n\n\n", outcome{}},
	{"app", "coordctl watch app/a --rev 1", outcome{runs: "PUT"}},
	{"app", "coordctl del app/b", outcome{}},
	{"app", "coordctl history app/b", outcome{}},
	{"app", "coordctl undo app/a --to 0s", outcome{}},
	{"app", "coordctl undo app/ --prefix --rev 1 --dry-run", outcome{}},
	{"app", "coordctl du app/", outcome{}},
	{"root", "coordctl limit other/ --keys 1000", outcome{}},
	{"root", "coordctl retention 7d", outcome{}},
	{"app", "coordctl lease grant 600", outcome{}},
	{"app", "coordctl lease keep-alive --once $id", outcome{}},
	{"app", "coordctl lease timetolive $id --keys", outcome{}},
	{"app", "coordctl lease list", outcome{}},
	{"app", "coordctl lease revoke $id", outcome{}},
	{"app", "coordctl lock app/lock true", outcome{}},
	{"app", "coordctl run --lock app/run -- coordctl locks ask app/run --reason test", outcome{}},
	{"app", "coordctl run --lock app/broken -- coordctl locks break app/broken --reason test --force", outcome{fails: "lost the lock app/broken"}},
	{"app", "coordctl locks", outcome{}},
	{"app", "coordctl run --lock app/job --schedule daily true", outcome{}},
	{"app", "coordctl jobs", outcome{}},
	{"app", "coordctl run --lock app/failed --schedule daily cat /missing", outcome{fails: "cat: /missing"}},
	{"app", "coordctl jobs retry app/failed", outcome{}},
	{"app", "coordctl jobs cancel app/failed", outcome{}},
	{"app", "coordctl jobs forget app/failed", outcome{}},
	{"app", "coordctl semaphore limit pool 2", outcome{}},
	{"app", "coordctl semaphore acquire pool -- true", outcome{}},
	{"app", "coordctl semaphore status pool", outcome{}},
	{"app", "coordctl barrier hold gate", outcome{}},
	{"app", "coordctl barrier release gate", outcome{}},
	{"app", "coordctl barrier wait gate", outcome{}},
	{"app", "coordctl barrier enter step --parties 1 -- true", outcome{}},
	{"app", "coordctl latch set index 1", outcome{}},
	{"app", "coordctl latch count index", outcome{}},
	{"app", "coordctl latch count-down index a", outcome{}},
	{"app", "coordctl latch wait index", outcome{}},
	{"app", "coordctl latch delete index", outcome{}},
	{"app", "coordctl elect app/office my-proposal", outcome{runs: "my-proposal"}},
	{"app", "coordctl fence schema postgres", outcome{}},
	{"app", "coordctl epoch", outcome{}},
	{"app", "coordctl epoch bump", outcome{}},
	{"app", "coordctl endpoint health", outcome{}},
	{"app", "coordctl endpoint status --cluster", outcome{}},
	{"app", statusLine, outcome{}},
	{"app", "coordctl member list", outcome{}},
	{"app", "coordctl alarm list", outcome{}},
	{"app", "coordctl auth status", outcome{}},
	{"app", "coordctl user get app --detail", outcome{}},
	{"app", "coordctl role get app", outcome{}},

	{"app", "locksmithctl status", outcome{}},
	{"app", "locksmithctl set-max 2", outcome{}},
	{"app", "locksmithctl policy --max 3", outcome{}},
	{"app", "locksmithctl lock m1", outcome{}},
	{"app", "locksmithctl plan", outcome{}},
	{"app", "locksmithctl explain m1", outcome{}},
	{"app", "locksmithctl updates", outcome{}},
	{"app", "locksmithctl watch", outcome{runs: "m1"}},
	{"app", "locksmithctl unlock m1 --reason test", outcome{}},
	{"app", "locksmithctl pause --reason test", outcome{}},
	{"app", "locksmithctl resume", outcome{}},
	{"app", "locksmithctl pause --cluster --reason test", outcome{}},
	{"app", "locksmithctl resume --cluster", outcome{}},
	{"app", "locksmithctl forget m2", outcome{fails: "no machine"}},
	{"app", "locksmithctl rollout start", outcome{fails: "has no machines"}},
	{"app", "locksmithctl rollout list", outcome{}},
	{"app", "locksmithctl rollout status", outcome{fails: "no rollout"}},
	{"app", "locksmithctl rollout wait", outcome{fails: "no rollout"}},
	{"app", "locksmithctl rollout pause", outcome{fails: "no rollout"}},
	{"app", "locksmithctl rollout resume", outcome{fails: "no rollout"}},
	{"app", "locksmithctl rollout cancel", outcome{fails: "no rollout"}},
	{"app", "locksmithctl rollout retry", outcome{fails: "no rollout"}},
	{"app", "locksmithctl rollout skip m1", outcome{fails: "no rollout"}},
	{"app", "locksmithctl hold m1 --for 1h --reason test", outcome{}},
	{"app", "locksmithctl unhold m1", outcome{}},
	{"app", "locksmithctl members", outcome{}},
	{"app", "locksmithctl members claim $member m1", outcome{}},
	{"app", "locksmithctl members forget $member", outcome{}},
	{"app", "locksmithctl members external $member", outcome{}},
	{"app", "locksmithctl members require", outcome{}},
	{"app", "locksmithctl members require --off", outcome{}},
	{"app", "locksmithctl history", outcome{}},
	{"app", "locksmithctl simulate", outcome{fails: "No agent"}},
	{"app", "locksmithctl start-slot acquire starting --limit 3", outcome{}},
	{"app", "locksmithctl start-slot release", outcome{}},
	{"app", "locksmithctl service list", outcome{}},
	{"app", "locksmithctl service move app/service", outcome{fails: "no machine is a candidate"}},
	{"app", "locksmithctl service forget app/service", outcome{fails: "no machine is a candidate"}},
	{"app", "locksmithctl serve --listen 127.0.0.1:0", outcome{runs: "serving"}},
	{"app", "locksmithd check --machine-id m1", outcome{}},
	{"app", "locksmithd test-notification --machine-id m1", outcome{fails: "there is no webhook"}},

	{"", "coordd grpc-proxy start --endpoints $endpoint $tls --listen-addr 127.0.0.1:0", outcome{runs: "ready to serve"}},
	{"", "coordd grpc-proxy start --endpoints $observer $tls --listen-addr 127.0.0.1:0", outcome{runs: "ready to serve"}},
	{"", "coordd gateway start --endpoints $address --listen-addr 127.0.0.1:0", outcome{runs: "127.0.0.1"}},

	{"root", "coordctl user add new:new", outcome{}},
	{"root", "coordctl user list", outcome{}},
	{"root", "coordctl user get root --detail", outcome{}},
	{"root", "coordctl user passwd new --interactive=false <<< newer\n", outcome{}},
	{"root", "coordctl role add new", outcome{}},
	{"root", "coordctl role list", outcome{}},
	{"root", "coordctl role get root", outcome{}},
	{"root", "coordctl role grant-permission new read new/", outcome{}},
	{"root", "coordctl role revoke-permission new new/", outcome{}},
	{"root", "coordctl user grant-role new new", outcome{}},
	{"root", "coordctl user revoke-role new new", outcome{}},
	{"root", "coordctl credentials grant new --lock-prefix new/", outcome{}},
	{"root", "coordctl role reset lock-prefix:new/", outcome{}},
	{"root", "coordctl role delete new", outcome{}},
	{"root", "coordctl user delete new", outcome{}},
	{"root", "coordctl member add new --learner --peer-urls http://127.0.0.1:1", outcome{}},
	{"root", "coordctl member update $id --peer-urls http://127.0.0.1:2", outcome{}},
	{"root", "coordctl member promote $id", outcome{fails: "in sync with leader"}},
	{"root", "coordctl move-leader $id", outcome{fails: "bad leader transferee"}},
	{"root", "coordctl member keep --voters 2", outcome{fails: "must be 1, 3, 5 or 7"}},
	{"root", "coordctl member plan", outcome{}},
	{"root", "coordctl member retire nobody", outcome{fails: "no member or running observer"}},
	{"root", "coordctl member remove $id", outcome{}},
	{"root", "coordctl snapshot save backup.db", outcome{}},
	{"root", "coordctl backup run backups", outcome{runs: "saved a base"}},
	{"root", "coordctl backup forget", outcome{}},
	{"root", "coordctl endpoint hashkv --cluster", outcome{}},
	{"root", "coordctl defrag --cluster", outcome{}},
	{"root", "coordctl alarm disarm", outcome{}},
	{"root", "coordctl downgrade validate 3.6", outcome{fails: "no earlier release"}},
	{"root", "coordctl downgrade enable 3.6", outcome{fails: "no earlier release"}},
	{"root", "coordctl downgrade cancel", outcome{}},
	{"root", "coordctl check perf", outcome{runs: "seconds"}},
	{"root", "coordctl check datascale", outcome{runs: "of 10000 keys"}},
	{"root", "coordctl compaction 2", outcome{}},
	{"root", "coordctl auth enable", outcome{}},
	{"root", "coordctl auth disable", outcome{}},
}

// notRun has the commands without a row, by the reason.
var notRun = map[string][]string{
	"asks no cluster": {
		"coordctl backup list", "coordctl backup thin", "coordctl backup verify",
		"coordctl check data", "coordctl convert", "coordctl debug db", "coordctl debug hash", "coordctl debug snap", "coordctl debug wal",
		"coordctl options", "coordctl snapshot restore", "coordctl snapshot status", "locksmithd config",
	},
	"asks Kubernetes; see e2e/kubernetes":     {"coordctl tls-secrets", "coordctl credentials kubernetes"},
	"needs a secret; see e2e/secret":          {"coordctl secret ca", "coordctl secret new", "coordctl secret status", "coordctl secret switch"},
	"starts its own cluster":                  {"coordctl play"},
	"needs a secret; see credentials_test.go": {"coordctl console", "coordctl credentials new", "coordctl credentials renew", "coordctl credentials refresh"},
	"prints nothing; see cmd/coordctl":        {"coordctl make-mirror"},
	"needs systemd; see e2e/machines": {
		"locksmithctl reboot", "locksmithctl restart", "locksmithctl send-need-reboot", "locksmithd reload",
		"locksmithctl service lead", "locksmithctl service timer", "locksmithctl service fence", "locksmithctl service ungate",
		"locksmithd run-update", "locksmithd prepare-upgrade", "locksmithd upgrade",
	},
}

// TestCommandsWithUsers runs every command after authentication was enabled: as a user with a password, and with a
// certificate.
func TestCommandsWithUsers(t *testing.T) {
	t.Parallel()
	for name, certificates := range map[string]bool{"passwords": false, "certificates": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t, certificates)
			for _, line := range []string{
				"user add root:root", "user grant-role root root", "user add app:app", "role add app", "user grant-role app app",
				"role grant-permission app readwrite --prefix app/", "role grant-permission app readwrite --prefix /coordd/",
				"role grant-permission app readwrite --prefix locksmith/", "role grant-permission app readwrite --prefix locksmith-rollouts/", "auth enable",
			} {
				s.run(t, command{"", "coordctl " + line, outcome{}})
			}
			for _, c := range commands {
				s.run(t, c)
			}
		})
	}
}

// TestEveryRefusalHasAHint runs every command without a user, as a user without roles, and those of locksmithctl also with the
// role reboots.
func TestEveryRefusalHasAHint(t *testing.T) {
	t.Parallel()
	s := newShell(t, false)
	for _, line := range []string{
		"user add root:root", "user grant-role root root", "user add nobody:nobody", "user add machine:machine",
		"credentials grant machine --role reboots", "lease grant 600", "auth enable",
	} {
		s.run(t, command{"", "coordctl " + line, outcome{}})
	}
	namesFlag := regexp.MustCompile(`--user |-etcd-username|store\.credentials`)
	namesRole := regexp.MustCompile(`credentials grant nobody --|with the role \w+`)
	for _, c := range commands {
		if c.as == "" {
			continue
		}
		refusal := func(as string) string {
			if text, _ := s.output(t, command{as, c.line, c.outcome}); refused.MatchString(text) {
				return text
			}
			return ""
		}
		if text := refusal(""); text != "" && !namesFlag.MatchString(text) {
			t.Errorf("%s without a user names no flag:\n%s", c.line, text)
		}
		text := refusal("nobody")
		if text != "" && !namesRole.MatchString(text) {
			t.Errorf("%s without a role names none:\n%s", c.line, text)
		}
		if strings.HasPrefix(c.line, "locksmithctl") && strings.Contains(text, "role reboots") && refusal("machine") != "" {
			t.Errorf("%s names the role reboots, which is refused too:\n%s", c.line, text)
		}
	}
}

// shell runs commands against a member, which has an observer.
type shell struct {
	dir, bin string
	member   *cluster.Member
	observer *cluster.Member
	ca       *certtest.CA // nil: users have passwords
	pairs    map[string]certtest.Pair
	id       string
}

func newShell(t *testing.T, certificates bool) *shell {
	t.Helper()
	bin := testenv.Bin(t)
	s := &shell{dir: t.TempDir(), bin: bin}
	spec := cluster.Spec{Program: bin + "/coordd", Size: 1, Dir: s.dir, Plain: true, Flags: []string{"--bcrypt-cost=4"}}
	if certificates {
		s.ca, s.pairs = certtest.NewCA(t, s.dir, "ca"), map[string]certtest.Pair{}
		for _, name := range []string{"", "root", "app"} {
			s.pairs[name] = s.ca.Issue(t, s.dir, "of-"+name, name, nil)
		}
		spec.ClientScheme = "https"
		spec.Flags = append(spec.Flags, "--cert-file", s.pairs[""].CertFile, "--key-file", s.pairs[""].KeyFile, "--trusted-ca-file", s.ca.File, "--client-cert-auth")
	}
	c, err := cluster.Start(t.Context(), spec)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	s.member = c.Members[0]
	if s.observer, err = c.Observer(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.observer.Kill)
	if err := s.observer.Start(); err != nil {
		t.Fatal(err)
	}
	if err := s.observer.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return s
}

// environment has the settings of all programs for a user.
func (s *shell) environment(as string) []string {
	all := append(os.Environ(), "PATH="+s.bin+":"+os.Getenv("PATH"), "INVOCATION_ID="+strings.Repeat("a", 32),
		"COORDCTL_ENDPOINTS="+s.member.ClientURL, "LOCKSMITHCTL_ENDPOINT="+s.member.ClientURL, "LOCKSMITHD_ENDPOINT="+s.member.ClientURL)
	pair := s.pairs[as]
	for _, program := range []string{"COORDCTL_", "LOCKSMITHCTL_ETCD_", "LOCKSMITHD_ETCD_"} {
		names := []string{"CAFILE", "CERTFILE", "KEYFILE", "USERNAME"}
		if program == "COORDCTL_" {
			names = []string{"CACERT", "CERT", "KEY", "USER"}
		}
		if s.ca != nil {
			all = append(all, program+names[0]+"="+s.ca.File, program+names[1]+"="+pair.CertFile, program+names[2]+"="+pair.KeyFile)
		} else if as != "" {
			all = append(all, program+names[3]+"="+as, program+"PASSWORD="+as)
		}
	}
	return all
}

var (
	created = regexp.MustCompile(`(?:lease|Member) +([0-9a-f]+) (?:granted|added)`)
	refused = regexp.MustCompile(`user name is empty|permission denied|authentication failed|invalid auth token`)
)

// run checks the outcome of a command.
func (s *shell) run(t *testing.T, c command) {
	t.Helper()
	text, err := s.output(t, c)
	if refused.MatchString(text) || !strings.Contains(text, c.runs+c.fails) || c.runs == "" && (err != nil) != (c.fails != "") {
		t.Errorf("%s as %q: %v, want %+v\n%s", c.line, c.as, err, c.outcome, text)
	}
}

// output runs a command, and returns what it prints and how it ends.
func (s *shell) output(t *testing.T, c command) (string, error) {
	t.Helper()
	tls, address := "", strings.SplitN(s.member.ClientURL, "://", 2)[1]
	if s.ca != nil {
		tls = "--cacert " + s.ca.File + " --cert " + s.pairs[""].CertFile + " --key " + s.pairs[""].KeyFile
	}
	line, input, _ := strings.Cut(c.line, " <<< ")
	args := strings.Fields(strings.NewReplacer("$id", s.id, "$member", s.member.Name, "$endpoint", s.member.ClientURL, "$address", address, "$observer", s.observer.ClientURL, "$tls", tls).Replace(line))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(s.bin, args[0]), args[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdin = s.dir, s.environment(c.as), strings.NewReader(input)
	out, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	cmd.Stdout, cmd.Stderr = w, w
	err = cmd.Start()
	w.Close()
	if err != nil {
		t.Fatal(err)
	}
	var printed strings.Builder
	seen := false
	for lines := bufio.NewScanner(out); lines.Scan(); {
		printed.WriteString(lines.Text() + "\n")
		if c.runs != "" && !seen && strings.Contains(lines.Text(), c.runs) {
			seen = true
			if err := cmd.Process.Signal(os.Interrupt); err != nil {
				t.Errorf("%s as %q ended by itself: %v", c.line, c.as, err)
			}
		}
	}
	err = cmd.Wait()
	text := printed.String()
	if id := created.FindStringSubmatch(text); id != nil {
		s.id = id[1]
	}
	var exit *exec.ExitError
	if ctx.Err() != nil || err != nil && !errors.As(err, &exit) {
		t.Errorf("%s as %q does not end: %v\n%s", c.line, c.as, err, text)
	}
	return text, err
}

// TestEveryCommandHasARow fails for a new command until it has a row above.
func TestEveryCommandHasARow(t *testing.T) {
	for _, program := range []string{"coordctl", "coordd", "locksmithctl", "locksmithd"} {
		found := leaves(t, program)
		if len(found) < 2 {
			t.Errorf("the help of %s has only the commands %q", program, found)
		}
		for _, path := range found {
			hasRow := slices.ContainsFunc(commands, func(c command) bool { return strings.Contains(c.line+" ", path+" ") })
			for _, others := range notRun {
				hasRow = hasRow || slices.Contains(others, path)
			}
			if !hasRow {
				t.Errorf("%s has no row", path)
			}
		}
	}
}

var (
	examples    = regexp.MustCompile(`(?s)\nExamples:\n.*?\n\n(\S|$)`)
	commandLine = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*) +\S`)
)

// leaves returns the commands without subcommands, as the help shows them.
func leaves(t *testing.T, path string) (all []string) {
	t.Helper()
	words := strings.Fields(path)
	out, err := exec.CommandContext(t.Context(), testenv.Program(t, words[0]), append(words[1:], "--help")...).Output()
	if err != nil {
		t.Fatalf("%s --help: %v", path, err)
	}
	_, usage, _ := strings.Cut(string(out), "\nUsage:\n")
	for _, found := range commandLine.FindAllStringSubmatch(examples.ReplaceAllString(usage, ""), -1) {
		if name := found[1]; name != words[0] && !slices.Contains([]string{"completion", "help", "version"}, name) {
			all = append(all, leaves(t, path+" "+name)...)
		}
	}
	if len(all) == 0 {
		return []string{path}
	}
	return all
}
