package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/internal/environment"
	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/reserved"
)

func TestMain(m *testing.M) {
	testscript.Main(m, map[string]func(){"locksmithctl": main})
}

// TestScripts runs each script of testdata with a separate group.
func TestScripts(t *testing.T) { runScripts(t, "testdata/*.txtar", coorddtest.Start(t)) }

// TestScriptsAlone runs the scripts that need a separate store.
func TestScriptsAlone(t *testing.T) {
	testenv.Long(t)
	files, err := filepath.Glob("testdata/alone/*.txtar")
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d scripts, %v", len(files), err)
	}

	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".txtar")
		t.Run(name, func(t *testing.T) { runScripts(t, file, coorddtest.Start(t)) })
	}
}

func runScripts(t *testing.T, pattern, endpoint string) {
	testenv.Sequential(t)
	files, err := filepath.Glob(pattern)
	if err != nil || len(files) == 0 {
		t.Fatalf("the pattern %s matches %d scripts, %v", pattern, len(files), err)
	}
	nobody := "http://127.0.0.1:1" // no server listens there
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{endpoint}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	// put KEY [VALUE] writes to the store or, without a value, deletes.
	put := func(ts *testscript.TestScript, neg bool, args []string) {
		if neg || len(args) < 1 || len(args) > 2 {
			ts.Fatalf("usage: put KEY [VALUE]")
		}
		op := clientv3.OpDelete(args[0])
		if len(args) == 2 {
			op = clientv3.OpPut(args[0], args[1])
		}
		_, err := client.Do(t.Context(), op)
		ts.Check(err)
	}
	// fill raises the alarm of a full store.
	fill := func(ts *testscript.TestScript, _ bool, _ []string) {
		testenv.KeepAlarms(t, client.ActiveConnection())
		alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE}
		_, err := pb.NewMaintenanceClient(client.ActiveConnection()).Alarm(t.Context(), alarm)
		ts.Check(err)
	}
	// revision FILE writes the store's revision to a file.
	revision := func(ts *testscript.TestScript, neg bool, args []string) {
		if neg || len(args) != 1 {
			ts.Fatalf("usage: revision FILE")
		}
		resp, err := client.Get(t.Context(), reserved.Epoch) // the first read of this key makes the member write it
		ts.Check(err)
		ts.Check(os.WriteFile(ts.MkAbs(args[0]), fmt.Appendln(nil, resp.Header.Revision), 0o600))
	}
	testscript.Run(t, testscript.Params{
		Files: files,
		Setup: func(env *testscript.Env) error {
			env.Setenv("LOCKSMITHCTL_ENDPOINT", endpoint)
			env.Setenv("LOCKSMITHCTL_GROUP", filepath.Base(env.WorkDir))
			env.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+env.WorkDir+"/no-bus")
			env.Setenv("RUNTIME_DIRECTORY", agentless(t))
			env.Setenv("ENDPOINT", endpoint)
			env.Setenv("NOBODY", nobody)
			env.Setenv("ESCAPE", "over\x1b[2Jthe\nedge")
			return nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"capture": cmdCapture, "exits": cmdExits, "fill": fill, "paste": cmdPaste, "put": put, "revision": revision},
	})
}

// agentless returns a runtime directory without an agent. With it, commands do not ask the agent of this machine.
func agentless(t *testing.T) string {
	dir := filepath.Join(t.TempDir(), "locksmith")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Error(err)
	}
	return dir
}

// cmdExits runs a command that must end with an exit code: exits CODE COMMAND [ARGUMENT…].
func cmdExits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE COMMAND [ARGUMENT…]")
	}
	code := 0
	err := ts.Exec(args[1], args[2:]...)
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		code = exit.ExitCode()
	} else if err != nil {
		ts.Fatalf("%v", err)
	}
	if strconv.Itoa(code) != args[0] {
		ts.Fatalf("exit code %d, want %s", code, args[0])
	}
}

// cmdCapture sets a variable to the first group of a pattern in the last standard output: capture NAME PATTERN.
func cmdCapture(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: capture NAME PATTERN")
	}
	found := regexp.MustCompile(args[1]).FindStringSubmatch(ts.ReadFile("stdout"))
	if len(found) < 2 {
		ts.Fatalf("no match for %s", args[1])
	}
	ts.Setenv(args[0], found[1])
}

// cmdPaste gives the first command to forget a machine that ends a line of the last output to a shell. It must forget the
// machine with this host name: paste stdout|stderr HOST.
func cmdPaste(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: paste stdout|stderr HOST")
	}
	command := regexp.MustCompile(`locksmithctl --group .* forget .*`).FindString(ts.ReadFile(args[0]))
	if command == "" {
		ts.Fatalf("the output has no command to forget a machine")
	}

	ts.Check(ts.Exec("sh", "-c", command))
	if out := ts.ReadFile("stdout"); !strings.HasPrefix(out, "Forgot "+args[1]+" of group ") {
		ts.Fatalf("%s prints %q", command, out)
	}
}

func TestDoubleDashes(t *testing.T) {
	for args, want := range map[string]string{
		"-endpoint http://a status":  "--endpoint http://a status",
		"--endpoint=http://a status": "--endpoint=http://a status",
		"-etcd-cafile=ca.pem status": "--etcd-cafile=ca.pem status",
		"status -o json":             "status -o json",
		"status -w json":             "status -w json",
		"-endpoints http://a status": "--endpoints http://a status",
		"-key a.pem set-max -1":      "--key a.pem set-max -- -1",
		"status -output json":        "status --output json",
		"set-max -1":                 "set-max -- -1",
		"set-max -1 -group a":        "set-max --group a -- -1",
		"lock -- -group":             "lock -- -group",
		"policy -max -1":             "policy --max -1",
		"policy --max -1 -2":         "policy --max -1 -- -2",
		"policy -max=-1":             "policy --max=-1",
		"-debug set-max -1":          "--debug set-max -- -1",
		"-h":                         "-h",
		"-help":                      "--help",
	} {
		got := strings.Join(environment.DoubleDashes(newRootCommand(nil), strings.Fields(args)), " ")
		if got != want {
			t.Errorf("DoubleDashes(%s) = %s, want %s", args, got, want)
		}
	}
}
