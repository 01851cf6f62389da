//go:build long

package languages

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/fence"
)

// task is the argument of a contender: a client, and one call of it.
type task struct {
	Call   string `json:"call"` // shared, semaphore, lead, leader, once or verify; by default an exclusive lock
	Name   string `json:"name"`
	Value  string `json:"value"` // of a leader; the time of a job; the token to verify
	Limit  int    `json:"limit"`
	Weight int    `json:"weight"`
	WaitMs *int   `json:"wait_ms,omitempty"`
	Repeat bool   `json:"repeat"` // the call, for ever

	TTL         int    `json:"ttl"`
	TimeoutMs   int64  `json:"timeout_ms"`
	Credentials string `json:"credentials,omitempty"`
	Endpoints   string `json:"endpoints,omitempty"`
	User        string `json:"user,omitempty"`
	Password    string `json:"password,omitempty"`
	CA          string `json:"ca,omitempty"` // files
	Cert        string `json:"cert,omitempty"`
	Key         string `json:"key,omitempty"`
}

// contender is a program that makes the call of a task. When its work begins, it prints "holding", the token, the sort
// key and the tokens of its slots. Then the work reads commands:
//
//	check          prints "valid" or "invalid"
//	spin           checks in a busy loop until it can print "invalid"
//	await stop     prints "stopped" when the library says so by itself
//	await request  prints "asked" when somebody asks for a release
//	sleep          sleeps until the library raises an error
//	return         ends the work; any other command raises a RuntimeError
//
// After the call it prints "returned" and the result as JSON, or the error. SIGTERM closes its client.
type contender struct {
	language string
	cmd      *exec.Cmd
	input    io.Writer
	lines    chan string // closed at the end of its output
}

func start(t *testing.T, l language, task task) *contender {
	t.Helper()
	task.TTL = cmp.Or(task.TTL, 600) // so that only a release lets the next one in
	task.TimeoutMs = cmp.Or(task.TimeoutMs, harness.Timeout.Milliseconds())
	argument, err := json.Marshal(task) //nolint:gosec // the password of a test
	testenv.Must(t, err)
	cmd := command(t, l.dir, l.interpreter, l.contender, string(argument))
	cmd.Env, cmd.Stderr = append(cmd.Environ(), goTaskVariable+"="+string(argument)), t.Output()
	c := &contender{language: l.name, cmd: cmd, lines: make(chan string)}
	c.input, err = cmd.StdinPipe()
	testenv.Must(t, err)
	output, err := cmd.StdoutPipe()
	testenv.Must(t, err)
	testenv.Must(t, cmd.Start())
	go func() {
		defer close(c.lines)
		for lines := bufio.NewScanner(output); lines.Scan(); {
			c.lines <- lines.Text()
		}
	}()
	t.Cleanup(func() {
		c.signal(syscall.SIGKILL)
		for line := range c.lines {
			if t.Failed() {
				t.Logf("%s has also said %q", c.language, line)
			}
		}
		_ = cmd.Wait() // it is killed
	})
	return c
}

func (c *contender) signal(s syscall.Signal) { _ = local.Signal(c.cmd.Process, s) } // it may have ended

func (c *contender) send(command string) { _, _ = fmt.Fprintln(c.input, command) } // its output shows if it has ended

// expect reads the next line, which must begin with want. It returns the rest.
func (c *contender) expect(t *testing.T, want string) string {
	t.Helper()
	line := "nothing"
	select {
	case line = <-c.lines:
	case <-harness.Context(t).Done():
	}
	rest, ok := strings.CutPrefix(line, want)
	if !ok {
		t.Fatalf("%s says %q, want %q", c.language, line, want)
	}
	return rest
}

// ask sends a command, and expects an answer.
func (c *contender) ask(t *testing.T, command, want string) string {
	t.Helper()
	c.send(command)
	return c.expect(t, want)
}

// holds waits until the work begins, and returns its token and those of its slots.
func (c *contender) holds(t *testing.T) (token fence.Token, slots []string) {
	t.Helper()
	words := strings.Fields(c.expect(t, "holding "))
	token, err := fence.Parse(words[0])
	testenv.Must(t, err)
	if words[1] != token.SortKey() {
		t.Errorf("%s has the sort key %s for the token %s", c.language, words[1], token)
	}
	return token, words[2:]
}

// exits checks that the program ends by itself, with success.
func (c *contender) exits(t *testing.T) {
	t.Helper()
	select {
	case line, ok := <-c.lines:
		if ok {
			t.Fatalf("%s says %q, want its end", c.language, line)
		}
	case <-harness.Context(t).Done():
		t.Fatalf("%s does not end", c.language)
	}
	testenv.Must(t, c.cmd.Wait())
}

// goTaskVariable makes the test's program a contender.
const goTaskVariable = "CONTENDER_TASK"

// contendInGo is a contender that repeats an exclusive lock, and knows the commands check and return. It never returns.
func contendInGo(argument string) {
	var task task
	if err := json.Unmarshal([]byte(argument), &task); err != nil {
		panic(err)
	}
	endpoints := strings.Split(task.Endpoints, ",")
	config := cluster.Config(endpoints...)
	config.Username, config.Password, config.DialTimeout = task.User, task.Password, harness.Timeout
	client, err := connection.New(config)
	if err != nil {
		panic(err)
	}
	commands := bufio.NewScanner(os.Stdin)
	work := func(_ context.Context, hold *recipes.Hold) error {
		fmt.Println("holding", hold.Token(), hold.Token().SortKey())
		for commands.Scan() && commands.Text() == "check" {
			fmt.Println(map[bool]string{true: "valid", false: "invalid"}[hold.Valid() == nil])
		}
		return nil
	}
	options := &recipes.SessionOptions{TTLSeconds: int64(task.TTL)}
	for ; ; time.Sleep(10 * time.Millisecond) {
		fmt.Println("returned", recipes.Run(context.Background(), client, options, func(ctx context.Context, s *recipes.Session) error {
			return recipes.NewMutex(s, task.Name, nil).WithHold(ctx, work)
		}))
	}
}
