package main

import (
	"context"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/coordd/coorddtest"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

func TestCredentialsOfTheAgent(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"cert": "", "key": "", "password": "sesame\n",
		"agent.yaml": `store: {endpoints: ["https://a:1", "https://b:1"], ca_file: /ca, cert_file: DIR/cert, key_file: DIR/key, username: machines, password_file: DIR/password}`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(strings.ReplaceAll(text, "DIR", dir)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cert, key := dir+"/cert", dir+"/key"
	all := slots.ClientConfig{CAFile: "/ca", CertFile: cert, KeyFile: key, Username: "machines", Password: "sesame"}
	for _, test := range []struct {
		args, variable string
		want           slots.ClientConfig
		hint           string
	}{
		{want: all},
		{args: "--endpoint https://b:1/", want: all},
		{args: "--endpoint https://c:1", hint: "only for its endpoints"},
		{args: "--endpoint https://a:1,https://c:1", hint: "only for its endpoints"},
		{args: "--endpoint http://a:1", hint: "only for its endpoints"},
		{args: "--endpoint https://c:1 --etcd-username machines", want: slots.ClientConfig{Username: "machines"}, hint: "only for its endpoints"},
		{args: "--etcd-username alice", want: slots.ClientConfig{CAFile: "/ca", CertFile: cert, KeyFile: key, Username: "alice"}},
		{args: "--etcd-certfile c --etcd-keyfile k", want: slots.ClientConfig{CAFile: "/ca", CertFile: "c", KeyFile: "k"}},
		{variable: "LOCKSMITHD_STORE_KEY_FILE=/no/key", want: slots.ClientConfig{CAFile: "/ca", Username: "machines", Password: "sesame"}, hint: "run this as root"},
		{variable: "LOCKSMITHD_STORE_PASSWORD_FILE=/no/password", want: slots.ClientConfig{CAFile: "/ca", CertFile: cert, KeyFile: key}, hint: "run this as root"},
	} {
		s := &session{cmd: &cobra.Command{}}
		s.cmd.SetContext(t.Context())
		s.bind(s.cmd.Flags())
		if err := s.cmd.ParseFlags(strings.Fields(test.args)); err != nil {
			t.Fatal(err)
		}
		if err := s.follow([]string{"LOCKSMITHD_CONFIG=" + dir + "/agent.yaml", "RUNTIME_DIRECTORY=" + agentless(t), test.variable}); err != nil || s.machine.AgentErr != nil {
			t.Fatal(err, s.machine.AgentErr)
		}
		got := s.client
		got.Endpoints, got.Timeout = nil, 0
		if !reflect.DeepEqual(got, test.want) || !strings.Contains(s.withheld, test.hint) || test.hint == "" && s.withheld != "" {
			t.Errorf("%s%s: %+v and the hint %q, want %+v and %q", test.args, test.variable, got, s.withheld, test.want, test.hint)
		}
	}
}

// lines passes each write on.
type lines chan<- string

func (l lines) Write(b []byte) (int, error) {
	l <- string(b)
	return len(b), nil
}

func TestWatchSurvivesAPauseOfTheStore(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	proxy, err := local.StartProxy(strings.TrimPrefix(coorddtest.Start(t), "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	environ := []string{"RUNTIME_DIRECTORY=" + agentless(t)}
	said, code := make(chan string), 0
	go func() {
		defer close(said)
		code = run(ctx, []string{"watch", "--interval=20ms", "--timeout=2s", "--endpoint=http://" + proxy.Address()}, environ, lines(said), lines(said))
	}()
	await := func(want string) {
		t.Helper()
		for text := range said {
			if strings.Contains(text, want) {
				return
			}
		}
		t.Fatalf("watch has ended with %d before it said %q", code, want)
	}
	await("Group default")
	proxy.Hold(local.Requests)
	await("the store does not answer")
	proxy.Heal()
	await("Group default")
	cancel()
	for range said {
	}
	if code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}
