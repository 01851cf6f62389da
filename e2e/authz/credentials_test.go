//go:build long

package authz

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/credentials"
)

// site is a cluster with a secret.
type site struct{ *harness.Protected }

func TestCredentials(t *testing.T) {
	t.Parallel()
	s := site{harness.StartProtected(t, 1)}
	t.Run("the agent of a member", s.testMembersAgent)
	t.Run("from new to deleted", s.testLifeCycle) // turns users on
	for name, test := range map[string]func(*testing.T){
		"a machine": s.testMachine, "an agent": s.testAgent, "an application": s.testApplication, "the backup": s.testBackup,
		"a new password": s.testRenew, "a deleted user": s.testDeletedUser, "mistakes": s.testMistakes,
		"a failure half-way": s.testRepeat, "the console": s.testConsole, "commands of a deleted user": s.testCommandsOfADeletedUser,
		"a watch with a new password": s.testWatchSurvivesRenewal, "a missing built-in role": s.testMissingRole, "an agent without a user": s.testAgentWithoutUser,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

// expect runs a command line, in which $root stands for the flags of the secret's holder. It must print all texts, and
// succeed unless the line begins with "! ".
func (s site) expect(t *testing.T, line string, texts ...string) {
	t.Helper()
	line, fails := strings.CutPrefix(line, "! ")
	args := strings.Fields(strings.ReplaceAll(line, "$root", strings.Join(s.AsRoot(), " ")))
	cmd := s.Command(t, "bin/"+args[0], args[1:]...)
	cmd.Env = append(cmd.Env, "INVOCATION_ID="+strings.Repeat("b", 32))
	if out, err := cmd.CombinedOutput(); (err != nil) != fails || !harness.ContainsAll(string(out), texts) {
		t.Errorf("%s: %v\n%s\nwant failure %t and %q", line, err, out, fails, texts)
	}
}

func connectWith(t *testing.T, folder string) *clientv3.Client {
	t.Helper()
	client, err := recipes.Connect(harness.Context(t), folder)
	testenv.Must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func (s site) testLifeCycle(t *testing.T) {
	for _, line := range []string{
		"$root credentials new web-7 --role reboots",
		"$root credentials new alice --role operator",
		"$root credentials new shop --prefix /shop/ --lock-prefix shop/",
		"--credentials shop put /shop/open yes",
		"--credentials shop run --lock shop/billing -- true",
		"$root credentials grant alice --role lock-viewer",
		"$root credentials renew shop",
		"$root user delete web-7",
	} {
		s.expect(t, "coordctl "+line)
	}
	s.expect(t, "coordctl --credentials shop get /shop/open", "yes")
	s.expect(t, "locksmithctl --credentials alice --group manual policy --max 2")
	s.expect(t, "! locksmithctl --credentials web-7 status", "The user was deleted")
	s.expect(t, "coordctl $root limit", "locksmith/")

	file := func(name string) string { return string(harness.ReadFile(t, filepath.Join(s.Dir, "shop", name))) }
	harness.WantEtcdctl(t, "yes", file("endpoints"), "--cacert", filepath.Join(s.Dir, "shop", "ca.pem"),
		"--user", file("user"), "--password", file("password"), "get", "/shop/open")
	for path, want := range map[string]os.FileMode{"shop": 0o700, "shop/password": 0o600} {
		if info, err := os.Stat(filepath.Join(s.Dir, path)); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v; want mode %v", path, info, err, want)
		}
	}
}

func (s site) testMachine(t *testing.T) {
	client := connectWith(t, s.NewCredentials(t, "m1", "--role", "reboots"))
	const as = "locksmithctl --credentials m1 --group any "
	for _, line := range []string{"lock m1", "plan", "unlock m1 --reason test", "pause --reason test", "resume", "start-slot acquire starting --limit 3", "start-slot release"} {
		s.expect(t, as+line)
	}
	for _, line := range []string{"policy --max 9", "set-max 9", "policy --count-missing", "policy --count-missing=false", "policy --cluster --max 9", "pause --cluster --reason test", "policy --pause-between 1m"} {
		s.expect(t, "! "+as+line, "permission denied", "credentials grant m1 --role operator")
	}
	s.expect(t, "! "+as+"start-slot acquire java --limit 3", "--lock-prefix NAME/")
	writes := []clientv3.Op{
		clientv3.OpDelete("locksmith/slots/groups/", clientv3.WithPrefix()),
		clientv3.OpDelete("locksmith/slots/groups/any/", clientv3.WithPrefix()),
		clientv3.OpDelete("locksmith/slots/cluster0", clientv3.WithRange("locksmith/slots/h")),
		clientv3.OpGet("\x00", clientv3.WithFromKey()),
	}
	for _, key := range []string{
		"locksmith/slots/groups/any/policy", "locksmith/slots/groups/unit-new.service/policy", "locksmith/slots/groups/any/x/policy",
		"locksmith/slots/cluster/policy", "locksmith/slots/cluster/standing", "locksmith/slots/missing/any", "locksmith/slots/schedules/any",
		"locksmith/slots/cluster/ignore-missing/any", "locksmith-rollouts/records/any/1", "/coordd/epoch", "/coordd/locks/x",
	} {
		put := clientv3.OpPut(key, "{}")
		writes = append(writes, put, clientv3.OpDelete(key), clientv3.OpTxn(nil, nil, []clientv3.Op{clientv3.OpTxn(nil, []clientv3.Op{put}, nil)}))
	}
	for i, op := range writes {
		if _, err := client.Do(harness.Context(t), op); !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("operation %d, on %q: %v, want permission denied", i, op.KeyBytes(), err)
		}
	}
	s.expect(t, "! coordctl --credentials m1 snapshot save m1.db", "permission denied")
	s.NewCredentials(t, "m2", "--role", "reboots,operator")
	s.expect(t, "locksmithctl --credentials m2 --group any policy --max 9")
}

// bootAgent starts a machine that follows rollouts, in a group of its name.
func (s site) bootAgent(t *testing.T, name, store string) *agenttest.Machine {
	t.Helper()
	m := agenttest.New(t, name)
	m.Configure("{rollouts: {reboot: true}, machine: {group: " + name + "}, store: " + store + "}")
	m.Boot()
	harness.Await(t, "the agent does not report", func() bool {
		return strings.Contains(s.Coordctl(t, "get", "--prefix", "locksmith/agents/"+name+"/"), `"idle"`)
	})
	return m
}

// onMachine runs locksmithctl with the settings of an agent.
func (s site) onMachine(t *testing.T, m *agenttest.Machine, args ...string) (string, error) {
	t.Helper()
	cmd := s.Command(t, harness.Locksmithctl, args...)
	cmd.Env = append(cmd.Env, "LOCKSMITHD_CONFIG="+m.Path("settings.yaml"))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// finishRollout lets a machine reboot, and waits there for the end of its rollout.
func (s site) finishRollout(t *testing.T, m *agenttest.Machine) {
	t.Helper()
	m.AwaitDown()
	m.Boot()
	if out, err := s.onMachine(t, m, "rollout", "wait"); err != nil {
		t.Errorf("rollout wait: %v\n%s", err, out)
	}
}

// testMembersAgent is the guide for three machines, which leaves users off.
func (s site) testMembersAgent(t *testing.T) {
	m := s.bootAgent(t, "a1", "{secret_file: "+s.SecretFile+", endpoints: ['"+s.Members[0].ClientURL+"']}")
	if out, err := s.onMachine(t, m, "rollout", "start"); err != nil {
		t.Fatalf("rollout start: %v\n%s", err, out)
	}
	s.finishRollout(t, m)
}

func (s site) testAgent(t *testing.T) {
	m := s.bootAgent(t, "a2", "{credentials: "+s.NewCredentials(t, "a2", "--role", "reboots")+"}")
	s.Coordctl(t, "credentials", "renew", "a2")
	m.AwaitLog("reloaded the settings")
	wantRefused := func(verb string) {
		if out, _ := s.onMachine(t, m, "rollout", verb); !harness.ContainsAll(out, []string{"permission denied", "--secret-file", "grant a2 --role operator"}) {
			t.Errorf("rollout %s by the machine: %s", verb, out)
		}
	}
	wantRefused("start")
	s.expect(t, "locksmithctl --credentials alice --group a2 rollout start")
	wantRefused("cancel")
	s.finishRollout(t, m)
}

func (s site) testApplication(t *testing.T) {
	client := connectWith(t, s.NewCredentials(t, "app", "--prefix", "/app/", "--locks"))
	hold, err := recipes.NewMutex(harness.NewSession(t, client), "job", nil).Lock(harness.Context(t))
	testenv.Must(t, err)
	testenv.Must(t, hold.Unlock(harness.Context(t)))
	s.expect(t, "coordctl --credentials app lock /app/job true")
	s.expect(t, "! coordctl --credentials app lock --etcd-layout job true", "--prefix job/")
	for _, line := range []string{"epoch bump", "del --force --prefix /coordd/", "get /shop/open", "get --prefix locksmith/", "credentials new more --role root"} {
		s.expect(t, "! coordctl --credentials app "+line, "permission denied")
	}
	s.expect(t, "! locksmithctl --credentials app status", "the role reboots or operator")
	byVariable := s.Command(t, harness.Locksmithctl, "status")
	byVariable.Env = append(byVariable.Env, "COORDD_CREDENTIALS=alice")
	if out, err := byVariable.CombinedOutput(); err != nil {
		t.Errorf("locksmithctl with only the variable: %v\n%s", err, out)
	}
	s.expect(t, "coordctl --credentials app put /app/x 1")
	s.expect(t, "! coordctl --credentials app make-mirror --prefix /app/ --dest-credentials alice", "permission denied") // so it has found the destination
	settings := filepath.Join(s.Dir, "app.yaml")
	harness.WriteFile(t, settings, []byte("store: {timeout: 1m, credentials: "+filepath.Join(s.Dir, "app")+"}"))
	s.expect(t, "locksmithd check --machine-id app --config "+settings+" --endpoint "+s.Members[0].ClientURL, "the store refuses the agent", "store.credentials")
	s.expect(t, "! coordctl $root --user app:wrong get /app/x", "authentication failed") // and does not act as root
}

func (s site) testBackup(t *testing.T) {
	s.NewCredentials(t, "backup", "--role", "root")
	s.expect(t, "coordctl --credentials backup credentials new second --locks", "Wrote")
	s.expect(t, "coordctl --credentials second locks")
	s.NewCredentials(t, "saver", "--role", "root", "--client-urls", "https://127.0.0.1:1,"+s.Members[0].ClientURL)
	s.expect(t, "coordctl --credentials saver --dial-timeout 10s snapshot save saved.db", "skipping https://127.0.0.1:1", "Snapshot saved")
	for dir, access := range map[string][]string{"by-folder": {"--credentials", "backup"}, "by-secret": s.AsRoot()} {
		cmd := s.Command(t, harness.Coordctl, append(access, "backup", "run", dir)...)
		log, err := cmd.StderrPipe()
		testenv.Must(t, err)
		cmd.Stdout = cmd.Stderr
		testenv.Must(t, cmd.Start())
		saved := false
		for lines := bufio.NewScanner(log); !saved && lines.Scan(); {
			saved = strings.Contains(lines.Text(), "saved a base")
		}
		cmd.Process.Kill()
		if err := cmd.Wait(); !saved {
			t.Errorf("the backup %s saves nothing: %v", dir, err)
		}
	}
}

func (s site) testRenew(t *testing.T) {
	folder := s.NewCredentials(t, "renewed", "--prefix", "/renewed/")
	client := connectWith(t, folder)
	testenv.Must(t, os.CopyFS(folder+"-copy", os.DirFS(folder)))
	s.Coordctl(t, "credentials", "renew", "renewed")
	harness.Put(t, client, "/renewed/x", "a running program follows")
	s.expect(t, "! coordctl --credentials renewed-copy get /renewed/x", "authentication failed", "its password has changed")

	endpoints, edited := filepath.Join(folder, credentials.EndpointsFile), "https://balancer.invalid:1 # ours\n"
	harness.WriteFile(t, endpoints, []byte(edited))
	s.expect(t, "coordctl $root credentials renew renewed", "keeps its endpoints", "for https://balancer.invalid:1")
	if got := string(harness.ReadFile(t, endpoints)); got != edited {
		t.Errorf("the endpoints are %q, want %q", got, edited)
	}
	s.Coordctl(t, "credentials", "renew", "renewed", "--client-urls", s.Members[0].ClientURL)
	s.expect(t, "coordctl --credentials renewed get /renewed/x")
}

func (s site) testWatchSurvivesRenewal(t *testing.T) {
	s.NewCredentials(t, "follower", "--prefix", "/followed/")
	cmd := s.Command(t, harness.Coordctl, "--credentials", "follower", "watch", "/followed/x", "--rev", "1", "--command-timeout", "1m")
	out, err := cmd.StdoutPipe()
	testenv.Must(t, err)
	harness.Background(t, cmd)
	wantEvent := func(value string) {
		s.Coordctl(t, "put", "/followed/x", value)
		want := "PUT\n/followed/x\n" + value + "\n"
		got := make([]byte, len(want))
		if _, err := io.ReadFull(out, got); string(got) != want {
			t.Fatalf("the watch prints %q, %v; want %q", got, err, want)
		}
	}
	wantEvent("before")
	s.Coordctl(t, "credentials", "renew", "follower")
	wantEvent("after")
}

func (s site) testMissingRole(t *testing.T) {
	s.NewCredentials(t, "early", "--locks")
	s.expect(t, "! coordctl $root user grant-role early prefix:/early/", "coordctl role reset prefix:/early/")
	s.expect(t, "coordctl $root role reset prefix:/early/", "No user has it yet")
	s.expect(t, "coordctl $root user grant-role early prefix:/early/")
	s.expect(t, "coordctl --credentials early put /early/x 1")
}

func (s site) testAgentWithoutUser(t *testing.T) {
	m := agenttest.New(t, "a3")
	m.Configure("{store: {ca_file: " + filepath.Join(s.Dir, "shop", "ca.pem") + ", endpoints: ['" + s.Members[0].ClientURL + "']}}")
	m.Boot()
	m.AwaitLog("must name a user with the role reboots")
}

func (s site) testDeletedUser(t *testing.T) {
	ctx, client := harness.Context(t), connectWith(t, s.NewCredentials(t, "lost", "--prefix", "/lost/"))
	members, err := coordv1.NewMembersClient(client.ActiveConnection()).Observe(ctx, &coordv1.ObserveMembersRequest{})
	testenv.Must(t, err)
	places, err := coordv1.NewPlacesClient(client.ActiveConnection()).Observe(ctx, &coordv1.ObservePlacesRequest{})
	testenv.Must(t, err)
	renewals, err := pb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(ctx)
	testenv.Must(t, err)
	lease := int64(harness.GrantLease(t, client, 600))
	streams := map[string]func() error{
		"members": func() error { return members.RecvMsg(new(coordv1.ObserveMembersResponse)) },
		"places":  func() error { return places.RecvMsg(new(coordv1.ObservePlacesResponse)) },
		"renewals": func() error {
			_ = renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease}) // RecvMsg has the reason
			return renewals.RecvMsg(new(pb.LeaseKeepAliveResponse))
		},
	}
	for _, receive := range streams {
		testenv.Must(t, receive())
	}
	watch := client.Watch(ctx, "/lost/x", clientv3.WithCreatedNotify())
	<-watch

	s.Coordctl(t, "user", "delete", "lost")
	s.Coordctl(t, "put", "/lost/x", "too late")
	if got := <-watch; len(got.Events) > 0 || ctx.Err() != nil {
		t.Errorf("the watch gets %+v, want its end", got)
	}
	for name, receive := range streams {
		err := receive()
		for err == nil { // sent before the deletion
			err = receive()
		}
		if status.Code(err) != codes.PermissionDenied {
			t.Errorf("the stream of %s ends with %v, want permission denied", name, err)
		}
	}
	if _, err := client.Get(ctx, "/lost/x"); !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("a read: %v, want a failed login", err)
	}
	s.expect(t, "! coordctl $root credentials new lost --prefix /lost/", "has credentials already") // with the stolen password
}

func (s site) testMistakes(t *testing.T) {
	s.NewCredentials(t, "taken", "--locks")
	s.Coordctl(t, "role", "add", "operator:other")
	s.Coordctl(t, "role", "grant-permission", "operator:other", "readwrite", "--prefix", "/")
	users := func() bool { return strings.Contains(s.Coordctl(t, "user", "list"), "wrong") }
	for line, want := range map[string]string{
		"new wrong":                                          "say what the user may do",
		"new wrong --role reboot":                            `there is no role "reboot"`,
		"new wrong --prefix=":                                "--prefix is empty",
		"new wrong --lock-prefix=":                           "--lock-prefix is empty",
		"grant wrong --lock-prefix wrong/":                   "user name not found",
		"grant taken":                                        "say what the user may do",
		"new ../wrong --locks":                               "cannot name a user",
		"new root --locks":                                   "belongs to the secret",
		"new wrong --locks --dir taken":                      "has other files",
		"new wrong --locks --dir taken/ca.pem":               "not a directory",
		"new wrong --locks --client-urls a:1":                "https://HOST:PORT",
		"new wrong --locks --locksmith-prefix p":             "needs --role",
		"new taken --role root --dir wrong":                  "the user taken exists",
		"renew wrong":                                        "user name not found",
		"renew alice --dir taken":                            "has other files",
		"new wrong --role operator --locksmith-prefix other": "with other permissions",
	} {
		s.expect(t, "! coordctl $root credentials "+line, want)
	}
	s.expect(t, "! coordctl $root user add wrong:", "anybody could log in")
	if _, err := os.Stat(filepath.Join(s.Dir, "wrong")); err == nil || users() {
		t.Error("a refused command has left a folder or a user")
	}
	for _, program := range []string{"! coordctl member list ", "! locksmithctl status "} {
		s.expect(t, program+"--credentials nowhere", "nowhere", "coordctl credentials new")
		s.expect(t, program+"--credentials taken --endpoints http://127.0.0.1:1", "write https://")
		s.expect(t, program+"--credentials taken --cacert taken/ca.pem", "exclude")
		s.expect(t, program+"--credentials taken $root", "secret")
	}
}

// testCommandsOfADeletedUser: commands that wait say why they end.
func (s site) testCommandsOfADeletedUser(t *testing.T) {
	for user, args := range map[string][]string{
		"holder":  {"lock", "/gone/lock", "--ttl", "6", "--", "sh", "-c", "echo held; exec sleep 600"},
		"watcher": {"watch", "/gone/x", "--rev", "1"},
	} {
		s.NewCredentials(t, user, "--prefix", "/gone/", "--locks")
		s.Coordctl(t, "put", "/gone/x", "1")
		var log strings.Builder
		cmd := s.Command(t, harness.Coordctl, append([]string{"--credentials", user}, args...)...)
		out, err := cmd.StdoutPipe()
		testenv.Must(t, err)
		cmd.Stderr = &log
		testenv.Must(t, cmd.Start())
		_, err = bufio.NewReader(out).ReadString('\n')
		testenv.Must(t, err)
		s.Coordctl(t, "user", "delete", user)
		if err := cmd.Wait(); err == nil || !strings.Contains(log.String(), "the user was deleted") {
			t.Errorf("the %s ends with %v\n%s", user, err, &log)
		}
	}
}

// TestCredentialsDuringAMove: clients that have no credentials yet must go on working.
func TestCredentialsDuringAMove(t *testing.T) {
	t.Parallel()
	s := site{harness.StartProtected(t, 1, "--allow-plain")}
	s.expect(t, "coordctl $root credentials new shop --prefix /shop/ --locks", "Users stay off")
	client := connectWith(t, filepath.Join(s.Dir, "shop"))
	harness.Put(t, client, "/shop/x", "before")
	s.expect(t, "coordctl $root auth status", "false")
	sessions := coordv1.NewSessionsClient(client.ActiveConnection())
	session, err := sessions.Open(harness.Context(t), &coordv1.OpenSessionRequest{TtlSeconds: 600})
	testenv.Must(t, err)
	lock := &coordv1.AcquireRequest{Session: session.Session, Attempt: "1", Name: &coordv1.AcquireRequest_Lock{Lock: "job"}}
	_, err = sessions.Acquire(harness.Context(t), lock)
	testenv.Must(t, err)

	s.expect(t, "! coordctl $root auth enable", "would lose their locks", "credentials grant shop --prefix job/")
	s.expect(t, "coordctl $root credentials grant shop --prefix job/")

	_, err = recipes.NewElection(harness.NewSession(t, client), "boss", nil).Campaign(harness.Context(t), "shop")
	testenv.Must(t, err)
	s.expect(t, "! coordctl $root auth enable", "would lose their locks", "credentials grant shop --prefix boss/")
	s.expect(t, "coordctl $root credentials grant shop --prefix boss/")
	s.expect(t, "coordctl $root auth enable")
	_, err = sessions.Renew(harness.Context(t), &coordv1.RenewSessionRequest{Session: session.Session})
	testenv.Must(t, err)
	harness.Put(t, client, "/shop/x", "after")
}

// testRepeat makes the state that a command leaves if it dies after it has added the user.
func (s site) testRepeat(t *testing.T) {
	folder := s.NewCredentials(t, "again", "--role", "root")
	password := filepath.Join(folder, credentials.PasswordFile)
	testenv.Must(t, os.Rename(password, password+".pending"))
	s.expect(t, "coordctl $root credentials new again --prefix /again/", "Wrote")
	s.expect(t, "coordctl --credentials again put /again/x 1")
	s.expect(t, "! coordctl --credentials again user list", "permission denied")

	harness.RemoveAll(t, password)
	harness.WriteFile(t, password+".pending", []byte("of an attempt that has not added this user"))
	s.expect(t, "! coordctl $root credentials new again --role root", "the user again exists")
}

func (s site) testConsole(t *testing.T) {
	folder, err := credentials.Read(s.NewCredentials(t, "person", "--role", "root"))
	testenv.Must(t, err)
	ctx, stop := context.WithCancel(harness.Context(t))
	defer stop()
	endpoints := "https://" + harness.FreeAddress(t) + "," + s.Members[0].ClientURL // the first member is down
	cmd := s.Command(t, harness.Coordctl, "console", "--secret-file", s.SecretFile, "--endpoints", endpoints, "--listen", "127.0.0.1:0")
	out, err := cmd.StdoutPipe()
	testenv.Must(t, err)
	harness.Background(t, cmd)
	page, err := bufio.NewReader(out).ReadString('\n')
	testenv.Must(t, err)
	origin := strings.TrimSuffix(page, "/console/\n")
	login := `{"name": "person", "password": "` + folder.Password + `"}`
	for _, c := range []struct{ method, path, body, origin, host, want string }{
		{"GET", "/console/", "", "", "", "<html"},
		{"POST", "/v3/auth/authenticate", login, origin, "", `"token"`},
		{"POST", "/v3/kv/range", `{"key": "eA=="}`, origin, "", "user name is empty"},
		{"GET", "/locksmith/v1/groups", "", "", "", "user name is empty"}, // a certificate would count here
		{"POST", "/v3/auth/authenticate", login, "http://other.example", "", "only the console"},
		{"GET", "/console/", "", "", "other.example", "only the console"},
	} {
		request, err := http.NewRequestWithContext(ctx, c.method, origin+c.path, strings.NewReader(c.body))
		testenv.Must(t, err)
		request.Host = c.host
		request.Header.Set("Origin", c.origin)
		response, err := harness.NewHTTPClient(t, &http.Transport{}).Do(request)
		testenv.Must(t, err)
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || !strings.Contains(string(body), c.want) || response.Header.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("%+v: %v, %v\n%.200s", c, err, response.Header, body)
		}
	}
	s.expect(t, "! coordctl $root console --listen :0", "give a loopback address")
}
