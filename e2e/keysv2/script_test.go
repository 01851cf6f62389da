//go:build long

// Package keysv2 tests the v2 API on real processes. testdata/*.script has the requests of old clients and the expected
// answers, recorded from Debian's etcd 3.4. If that is installed, the test also compares the scripts with it.
package keysv2

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

var record = flag.Bool("record", false, "write what etcd 3.4 answers into the scripts of testdata/")

// A script has these lines:
//
//	# a comment
//	> METHOD /path [body] [as name:password]    a request
//	201 {"action":...}                          its answer
//	! METHOD /path                              a request with any answer
//	& METHOD /path                              a watch
//	@ {"action":...}                            the next event of a watch
//
// The indexes in answers are numbered i1, i2, … in the order of their appearance. Requests may use them, as {i1} or
// {i1+1}. A body that begins with a brace is JSON.

// play sends a script's requests, and returns the script with the received answers.
func play(t *testing.T, m *cluster.Member, script string) string {
	p := player{T: t, member: m, names: map[string]string{}}
	t.Cleanup(p.end)
	lines := bufio.NewScanner(strings.NewReader(script))
	lines.Buffer(nil, 8<<20)
	for lines.Scan() {
		line := lines.Text()
		kind, rest, _ := strings.Cut(line, " ")
		switch kind {
		case ">":
			p.say(line)
			before := p.usersRevision()
			answer := p.answer(p.send(rest))
			p.say(answer)
			if after := p.usersRevision(); answer >= "4" && after != before {
				p.Errorf("%s: %s, but it changed the users or roles", line, answer)
			}
		case "!":
			p.say(line)
			p.send(rest)
		case "&":
			p.say(line)
			p.watching = append(p.watching, json.NewDecoder(p.send(rest).Body))
		case "@":
			p.say("@ " + p.next(rest))
		default:
			if line == "" || kind == "#" {
				p.say(line)
			}
		}
	}
	return p.out.String()
}

type player struct {
	*testing.T
	member   *cluster.Member
	out      strings.Builder
	names    map[string]string // of indexes, by number
	numbers  []string          // of i1, i2, …
	watching []*json.Decoder   // in the order of the script; the first with an event counts
	closers  []io.Closer
}

func (p *player) say(line string) { p.out.WriteString(line + "\n") }

func (p *player) end() {
	for _, c := range p.closers {
		c.Close()
	}
}

var reference = regexp.MustCompile(`\{i(\d+)(\+\d+)?\}`)

// fill replaces the names of indexes by their numbers.
func (p *player) fill(text string) string {
	text = strings.ReplaceAll(text, "{PEER}", p.member.PeerURL)
	return reference.ReplaceAllStringFunc(text, func(ref string) string {
		m := reference.FindStringSubmatch(ref)
		i, _ := strconv.Atoi(m[1])
		if i > len(p.numbers) {
			p.Fatalf("the script uses %s before an answer has contained it", ref)
		}
		n, _ := strconv.Atoi(p.numbers[i-1])
		plus, _ := strconv.Atoi(m[2])
		return strconv.Itoa(n + plus)
	})
}

func (p *player) send(text string) *http.Response {
	text, user, _ := strings.Cut(text, " as ")
	words := strings.SplitN(p.fill(text), " ", 3)
	body := ""
	if len(words) == 3 {
		body = words[2]
	}
	ctx, cancel := context.WithTimeout(p.Context(), 20*time.Second)
	p.Cleanup(cancel)
	r, err := http.NewRequestWithContext(ctx, words[0], p.member.ClientURL+words[1], strings.NewReader(body))
	if err != nil {
		p.Fatal(err)
	}
	if strings.HasPrefix(body, "{") {
		r.Header.Set("Content-Type", "application/json")
	} else if body != "" {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if name, password, ok := strings.Cut(user, ":"); ok {
		r.SetBasicAuth(name, password)
	}
	response, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		p.Fatal(err)
	}
	p.closers = append(p.closers, response.Body)
	return response
}

func (p *player) answer(r *http.Response) string {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		p.Fatal(err)
	}
	p.checkHeaders(r, body)
	return strings.TrimSpace(fmt.Sprintf("%d %s", r.StatusCode, p.normal(strings.TrimSpace(string(body)))))
}

// checkHeaders checks X-Etcd-Index: clients continue their watches from it.
func (p *player) checkHeaders(r *http.Response, body []byte) {
	path := r.Request.URL.Path
	if !strings.HasPrefix(path, "/v2/keys") || r.StatusCode == http.StatusMethodNotAllowed || r.StatusCode == http.StatusUnauthorized {
		return
	}
	for _, name := range []string{"X-Etcd-Cluster-Id", "X-Etcd-Index"} {
		if r.Header.Get(name) == "" {
			p.Errorf("%s %s: the answer lacks the header %s", r.Request.Method, path, name)
		}
	}
	var told struct {
		Action string
		Node   *struct{ ModifiedIndex json.Number }
	}
	if json.Unmarshal(body, &told) != nil || told.Node == nil {
		return
	}
	for _, name := range []string{"X-Raft-Index", "X-Raft-Term"} {
		if r.Header.Get(name) == "" {
			p.Errorf("%s %s: the answer lacks the header %s", r.Request.Method, path, name)
		}
	}
	if index := r.Header.Get("X-Etcd-Index"); told.Action != "get" && index != told.Node.ModifiedIndex.String() {
		p.Errorf("%s %s: X-Etcd-Index is %s, but the event has index %s", r.Request.Method, path, index, told.Node.ModifiedIndex)
	}
}

// next returns the next event of a watch. The watch is named by its number in the script.
func (p *player) next(rest string) string {
	number, _, _ := strings.Cut(rest, " ")
	i, err := strconv.Atoi(number)
	if err != nil || i < 1 || i > len(p.watching) {
		p.Fatalf("the script has no watch %q", number)
	}
	var event json.RawMessage
	if err := p.watching[i-1].Decode(&event); err != nil && !errors.Is(err, io.EOF) {
		p.Fatalf("watch %d: %v", i, err)
	}
	return number + " " + p.normal(string(event))
}

// usersRevision returns the revision of the users and roles, which v3 shares. It is "" for etcd 3.4.
func (p *player) usersRevision() string {
	response, err := http.Post(p.member.ClientURL+"/v3/auth/status", "application/json", strings.NewReader("{}"))
	if err != nil {
		p.Fatal(err)
	}
	defer response.Body.Close()
	var status struct{ AuthRevision string }
	_ = json.NewDecoder(response.Body).Decode(&status) // etcd 3.4 has no such request
	return status.AuthRevision
}

var (
	indexes    = regexp.MustCompile(`("(?:modifiedIndex|createdIndex|index)":|!= )([1-9]\d*)|\b(0{10}\d{10})\b`)
	compared   = regexp.MustCompile(`\[(\d+) != `)
	expiration = regexp.MustCompile(`"expiration":"[^"]*"`)
	ids        = regexp.MustCompile(`"id":"[0-9a-f]+"`)
)

// normal returns an answer without the values that differ between two runs.
func (p *player) normal(body string) string {
	body = expiration.ReplaceAllString(body, `"expiration":"T"`)
	body = ids.ReplaceAllString(body, `"id":"ID"`)
	body = strings.NewReplacer(p.member.PeerURL, "PEER", p.member.ClientURL, "CLIENT").Replace(body)
	body = compared.ReplaceAllStringFunc(body, func(found string) string {
		if name := p.names[compared.FindStringSubmatch(found)[1]]; name != "" {
			return "[" + name + " != "
		}
		return found // no answer has contained it
	})
	return indexes.ReplaceAllStringFunc(body, func(found string) string {
		m := indexes.FindStringSubmatch(found)
		if m[3] != "" {
			return p.name(strings.TrimLeft(m[3], "0"))
		}
		return m[1] + p.name(m[2])
	})
}

func (p *player) name(number string) string {
	if p.names[number] == "" {
		p.numbers = append(p.numbers, number)
		p.names[number] = "i" + strconv.Itoa(len(p.numbers))
	}
	return p.names[number]
}

// start runs one member.
func start(t *testing.T, program string, flags ...string) *cluster.Member {
	t.Helper()
	c, err := cluster.Start(t.Context(), cluster.Spec{Program: harness.Program(t, program), Size: 1, Dir: t.TempDir(), Plain: true, Flags: flags})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Kill)
	return c.Members[0]
}

const coordd = harness.Coordd

// TestEtcd34IsInstalled reports when the scripts are not compared with etcd.
func TestEtcd34IsInstalled(t *testing.T) {
	if etcd34() == "" {
		testenv.Skip(t, "the scripts run only on coordd: etcd 3.4 is not installed")
	}
}

// etcd34 returns the path of Debian's etcd, or "" if it is not installed.
func etcd34() string {
	program, err := exec.LookPath("etcd")
	if err != nil {
		return ""
	}
	version, _ := exec.Command(program, "--version").Output()
	if !bytes.Contains(version, []byte("etcd Version: 3.4.")) {
		return ""
	}
	return program
}

// TestScripts checks that coordd answers as etcd does. Scripts whose names begin with "own" have the intended
// differences.
func TestScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.script")
	if err != nil || len(files) == 0 {
		t.Fatal(err, len(files))
	}
	var asEtcd []string
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".script"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			programs := []string{coordd}
			if etcd := etcd34(); etcd != "" && !isOwn(file) {
				programs = []string{etcd, coordd}
			}
			for _, program := range programs {
				got := play(t, start(t, program, "--enable-v2", "--bcrypt-cost", "4"), string(text))
				if *record && program == programs[0] {
					if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
						t.Fatal(err)
					}
					text = []byte(got)
				}
				compare(t, program, got, string(text))
			}
			if !isOwn(file) {
				asEtcd = append(asEtcd, string(text))
			}
		})
	}
	t.Run("V2.md", func(t *testing.T) { checkWire(t, asEtcd) })
}

func isOwn(file string) bool { return strings.HasPrefix(filepath.Base(file), "own") }

func compare(t *testing.T, who, got, want string) {
	t.Helper()
	gotLines, wantLines := strings.Split(got, "\n"), strings.Split(want, "\n")
	for i := range min(len(gotLines), len(wantLines)) {
		if gotLines[i] != wantLines[i] {
			t.Errorf("%s, line %d:\n%s\nwant\n%s", who, i+1, gotLines[i], wantLines[i])
		}
	}
	if len(gotLines) != len(wantLines) {
		t.Errorf("%s: %d lines, want %d", who, len(gotLines), len(wantLines))
	}
}
