//go:build long

// Package status makes trouble on real clusters, and ends each with a command that 'coordctl status' has printed.
package status

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/retry"
)

func TestMain(m *testing.M) { harness.Main(m) }

// report is the part of the JSON output on which programs may rely.
type report struct {
	State    string
	Problems []problem
	Areas    []struct{ Area, State string }
}

type problem struct {
	Code, Subject string
	Commands      []string
}

// digest returns the codes of the problems, and then the unknown areas with a question mark.
func (r report) digest() string {
	var words []string
	for _, p := range r.Problems {
		words = append(words, p.Code)
	}
	words = slices.Compact(words)
	for _, a := range r.Areas {
		if a.State == "unknown" {
			words = append(words, a.Area+"?")
		}
	}
	return strings.Join(words, " ")
}

// door is a way to get a report. It also returns what it has seen, for the message of a failure.
type door func() (r report, seen string)

// command returns the door of coordctl. Its exit code must fit the state.
func command(t *testing.T, run func(args ...string) *exec.Cmd, args ...string) door {
	return func() (r report, seen string) {
		var stderr strings.Builder
		cmd := run(append([]string{"status", "-w", "json", "--command-timeout", "8s"}, args...)...)
		cmd.Stderr = &stderr
		out, _ := cmd.Output() // the exit code is checked below
		if json.Unmarshal(out, &r) != nil {
			return report{}, string(out) + stderr.String()
		}
		if got, want := cmd.ProcessState.ExitCode(), slices.Index([]string{"ok", "warning", "critical", "unknown"}, r.State); got != want {
			t.Errorf("the exit code is %d for the state %s", got, r.State)
		}
		return r, string(out)
	}
}

// await returns the first report with a digest. Members tell a change a little later.
func await(t *testing.T, d door, want string) (r report) {
	t.Helper()
	var seen string
	if !retry.Until(harness.Context(t), 300*time.Millisecond, func() bool {
		r, seen = d()
		return r.State != "" && r.digest() == want
	}) {
		t.Fatalf("the status is %q, want %q:\n%s", r.digest(), want, seen)
	}
	return r
}

// site is a cluster with a secret and users.
type site struct {
	*harness.Protected
	t      *testing.T
	viewer string // a folder of credentials with the role status-viewer
}

// smallQuota is soon reached, and fits on every disk.
const smallQuota = "--quota-backend-bytes=20000000"

func newSite(t *testing.T, size int) *site {
	return siteOf(t, harness.StartProtected(t, size, smallQuota))
}

func siteOf(t *testing.T, store *harness.Protected) *site {
	return &site{store, t, store.NewCredentials(t, "viewer", "--role", "status-viewer")}
}

func (s *site) with(args ...string) door {
	return command(s.t, func(args ...string) *exec.Cmd { return s.Command(s.t, harness.Coordctl, args...) }, args...)
}

// await waits until root and the viewer, who needs a login, both get a digest.
func (s *site) await(want string) report {
	s.t.Helper()
	await(s.t, s.with("--credentials", s.viewer), want)
	return await(s.t, s.with(s.AsRoot()...), want)
}

// get calls the route of the first member. The token may be "".
func (s *site) get(token string) (r report, code int) {
	folder, err := credentials.Read(s.viewer)
	testenv.Must(s.t, err)
	request, err := http.NewRequestWithContext(harness.Context(s.t), http.MethodGet, s.Members[0].ClientURL+"/status/v1", nil)
	testenv.Must(s.t, err)
	request.Header.Set("Authorization", token)
	transport := &http.Transport{TLSClientConfig: folder.Config().TLS, DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	testenv.Must(s.t, err)
	defer response.Body.Close()
	testenv.Must(s.t, json.NewDecoder(response.Body).Decode(&r))
	return r, response.StatusCode
}

// console returns the door of the console, for a user who logs in now.
func (s *site) console(credentialsFolder string) door {
	folder, err := credentials.Read(credentialsFolder)
	testenv.Must(s.t, err)
	config := folder.Config()
	config.Endpoints = s.Endpoints()[:1]
	client := harness.Connect(s.t, config)
	login, err := client.Authenticate(harness.Context(s.t), config.Username, config.Password)
	testenv.Must(s.t, err)
	return func() (report, string) {
		r, code := s.get(login.Token)
		return r, http.StatusText(code)
	}
}

// find returns the first command of a report that contains some words.
func find(t *testing.T, r report, words string) string {
	t.Helper()
	for _, p := range r.Problems {
		if at := slices.IndexFunc(p.Commands, func(c string) bool { return strings.Contains(c, words) }); at >= 0 {
			return p.Commands[at]
		}
	}
	t.Fatalf("no command has %q: %+v", words, r.Problems)
	return ""
}

// awaitAdvice returns the first report that has some words.
func awaitAdvice(t *testing.T, d door, words string) (r report) {
	t.Helper()
	var seen string
	if !retry.Until(harness.Context(t), 300*time.Millisecond, func() bool {
		r, seen = d()
		return strings.Contains(seen, words)
	}) {
		t.Fatalf("status does not advise %q:\n%s", words, seen)
	}
	return r
}

// follow pastes some commands of a report into the shell of root.
func (s *site) follow(r report, words ...string) {
	s.t.Helper()
	for _, w := range words {
		s.paste(find(s.t, r, w))
	}
}

// pasteAll runs every command of a report, as an operator does who reads only on which machine.
func (s *site) pasteAll(r report) {
	s.t.Helper()
	for _, p := range r.Problems {
		for _, line := range p.Commands {
			switch words := strings.Fields(line); {
			case words[0] == "journalctl", words[1] == "status", words[1] == "list-timers": // these only look
			case words[0] == "systemctl":
				_, comment, _ := strings.Cut(line, "#")
				s.systemctl(words[1], comment)
			default:
				s.paste(line)
			}
		}
	}
}

// systemctl stands in for systemd on the members that a comment names.
func (s *site) systemctl(verb, comment string) {
	var flags []string
	settings, _ := os.ReadFile(filepath.Join(s.Dir, "coordd.env")) // only advice writes it
	if strings.Contains(string(settings), "COORDD_REBUILD_FROM_PEERS=true") {
		flags = []string{harness.RebuildFlag}
	}
	for _, m := range s.Members {
		if !strings.Contains(comment, m.Name) {
			continue
		}
		if verb != "start" {
			m.Stop()
		}
		if !m.Running() {
			harness.StartReady(s.t, m, flags...)
		}
	}
}

func (s *site) paste(line string) {
	s.t.Helper()
	cmd := exec.CommandContext(harness.Context(s.t), "sh", "-c", strings.ReplaceAll(line, "/etc/coordd", s.Dir))
	endpoints := strings.Join(s.Endpoints(), ",")
	cmd.Dir = s.Dir
	cmd.Env = []string{
		"PATH=" + testenv.Bin(s.t) + ":" + os.Getenv("PATH"), "RUNTIME_DIRECTORY=" + s.Dir,
		"COORDCTL_SECRET_FILE=" + s.SecretFile, "COORDCTL_ENDPOINTS=" + endpoints, "COORDCTL_COMMAND_TIMEOUT=1m",
		"LOCKSMITHCTL_SECRET_FILE=" + s.SecretFile, "LOCKSMITHCTL_ENDPOINT=" + endpoints, "LOCKSMITHCTL_TIMEOUT=1m",
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
}

// fill writes values until the store refuses one.
func (s *site) fill(key func(i int) string) {
	client := s.rootClient()
	written := 0
	harness.AwaitEvery(s.t, time.Millisecond, "the store does not fill", func() bool {
		written++
		_, err := client.Put(harness.Context(s.t), key(written), strings.Repeat("x", 50_000))
		return errors.Is(err, rpctypes.ErrNoSpace)
	})
}
