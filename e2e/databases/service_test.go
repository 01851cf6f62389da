package databases

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/fence/fencegrpc"
	"github.com/coordd/coordd/recipes/fence/fencehttp"
)

const (
	accountDir    = "recipes/examples/account"
	accountLock   = "/coordd/locks/account"
	accountSecret = "example"
)

func accountToken(revision int64) fence.Token {
	return granted(fence.Exclusive, revision, func(f *fence.Fields) { f.Resource = accountLock })
}

func buildAccount(t *testing.T) (program string) {
	t.Helper()
	program = filepath.Join(t.TempDir(), "account")
	harness.RunInRoot(t, "go", "-C", accountDir, "build", "-ldflags=-s -w", "-o", program)
	return program
}

// withBalances creates the table of the service, as its guide does.
func withBalances(t *testing.T, db database) database {
	t.Helper()
	db.exec(t, strings.Split(doccode.Find(t, "fence-a-service", "createdb"), "'")[1])
	return db
}

// replica is a running process of recipes/examples/account.
type replica struct {
	url  string // of the balance
	grpc *grpc.ClientConn
}

func startReplicas(t *testing.T, program string, db database, n int) (replicas []replica) {
	t.Helper()
	for range n {
		httpAddress, grpcAddress := harness.FreeAddress(t), harness.FreeAddress(t)
		cmd := exec.CommandContext(t.Context(), program, "-driver", db.driver, "-http", httpAddress, "-grpc", grpcAddress)
		cmd.Env, cmd.SysProcAttr = []string{"ACCOUNT_SECRET=" + accountSecret, "ACCOUNT_DATABASE=" + db.dsn}, local.Apart()
		harness.Background(t, cmd)
		harness.Await(t, "the replica does not listen", func() bool {
			conn, err := net.Dial("tcp", grpcAddress) // it listens there last
			return err == nil && conn.Close() == nil
		})

		conn := must.Get(grpc.NewClient(grpcAddress, grpc.WithTransportCredentials(insecure.NewCredentials())))
		t.Cleanup(func() { conn.Close() })
		replicas = append(replicas, replica{"http://" + httpAddress + "/balance", conn})
	}
	return replicas
}

// callHTTP returns the status and the body of the response, as in "200 17". In all calls of these tests, the amount is also
// the request number.
func callHTTP(method, url, secret string, token fence.Token, body string) string {
	request := must.Get(http.NewRequest(method, url, strings.NewReader(body)))
	request.Header.Set("Authorization", "Bearer "+secret)
	request.Header.Set(fencehttp.Header, token.String())
	request.Header.Set("Request-Number", body)

	response := must.Get(http.DefaultClient.Do(request))
	defer response.Body.Close()
	return strings.TrimSpace(fmt.Sprint(response.StatusCode, " ", string(must.Get(io.ReadAll(response.Body)))))
}

func (r replica) wantHTTP(t *testing.T, want, method string, token fence.Token, body string) {
	t.Helper()
	if got := callHTTP(method, r.url, accountSecret, token, body); got != want {
		t.Errorf("%s %q with token %d: got %q, want %q", method, body, token.Revision(), got, want)
	}
}

func grpcContext(t *testing.T, secret string, token fence.Token) context.Context {
	return metadata.AppendToOutgoingContext(harness.Context(t), "authorization", "Bearer "+secret, fencegrpc.MetadataKey, token.String())
}

func (r replica) getBalance(ctx context.Context) (int64, error) {
	var balance wrapperspb.Int64Value
	err := r.grpc.Invoke(ctx, "/account.Account/GetBalance", &emptypb.Empty{}, &balance)
	return balance.GetValue(), err
}

// setBalanceRequest encodes the message by hand, because its generated code is internal to the example.
func setBalanceRequest(number, amount int64) *emptypb.Empty {
	var fields []byte
	fields = protowire.AppendVarint(protowire.AppendTag(fields, 1, protowire.VarintType), uint64(number))
	fields = protowire.AppendVarint(protowire.AppendTag(fields, 2, protowire.VarintType), uint64(amount))

	message := &emptypb.Empty{}
	message.ProtoReflect().SetUnknown(fields)
	return message
}

func (r replica) setBalance(ctx context.Context, amount int64) error {
	return r.grpc.Invoke(ctx, "/account.Account/SetBalance", setBalanceRequest(amount, amount), &emptypb.Empty{})
}

// openStream returns a function that sets a balance over one stream, and waits for the answer.
func (r replica) openStream(ctx context.Context) func(amount int64) error {
	stream := must.Get(r.grpc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/account.Account/SetBalances"))
	return func(amount int64) error {
		_ = stream.SendMsg(setBalanceRequest(amount, amount)) // RecvMsg has the error
		return stream.RecvMsg(&emptypb.Empty{})
	}
}

func TestService(t *testing.T) {
	program := buildAccount(t)
	for name, test := range map[string]func(*testing.T, []replica){
		"a read fences all replicas":        testReadFencesAllReplicas,
		"a stream is fenced while open":     testOpenStreamIsFenced,
		"a late request overwrites nothing": testLateRequest,
		"a reader cannot write":             testReaderCannotWrite,
		"a stranger locks nobody out":       testStrangerLocksNobodyOut,
		"health checks need no token":       testHealthChecks,
	} {
		t.Run(name, func(t *testing.T) {
			onEachServer(t, func(t *testing.T, db database) { test(t, startReplicas(t, program, withBalances(t, db), 3)) })
		})
	}
	t.Run("the database is down", func(t *testing.T) { testDatabaseIsDown(t, program) })
}

func testReadFencesAllReplicas(t *testing.T, replicas []replica) {
	for _, r := range replicas {
		r.wantHTTP(t, "200", "PUT", accountToken(5), "100")
	}
	replicas[0].wantHTTP(t, "200 100", "GET", accountToken(6), "")
	for _, r := range replicas[1:] {
		r.wantHTTP(t, "412 fence: stale token", "PUT", accountToken(5), "110")
	}

	if balance, err := replicas[1].getBalance(grpcContext(t, accountSecret, accountToken(7))); balance != 100 || err != nil {
		t.Errorf("GetBalance returns %d, %v, want 100", balance, err)
	}
	if err := replicas[0].setBalance(grpcContext(t, accountSecret, accountToken(6)), 110); fencegrpc.Reason(err) != fencegrpc.ReasonStale {
		t.Errorf("the former holder's SetBalance returns %v", err)
	}
}

func testOpenStreamIsFenced(t *testing.T, replicas []replica) {
	set := replicas[0].openStream(grpcContext(t, accountSecret, accountToken(5)))
	testenv.Must(t, set(100))

	replicas[1].wantHTTP(t, "200 100", "GET", accountToken(6), "")
	if err := set(110); fencegrpc.Reason(err) != fencegrpc.ReasonStale {
		t.Errorf("the former holder's next message gets %v", err)
	}
	replicas[2].wantHTTP(t, "200 100", "GET", accountToken(6), "")
}

// The first write was delayed at replica 0, and the holder has retried it at replica 1.
func testLateRequest(t *testing.T, replicas []replica) {
	token := accountToken(5)
	for _, amount := range []string{"10", "10", "20"} {
		replicas[1].wantHTTP(t, "200", "PUT", token, amount)
	}

	if got := callHTTP("PUT", replicas[0].url, accountSecret, token, "10"); !strings.HasPrefix(got, "409 ") {
		t.Errorf("the late PUT gets %q", got)
	}
	ctx := grpcContext(t, accountSecret, token)
	reused := replicas[0].grpc.Invoke(ctx, "/account.Account/SetBalance", setBalanceRequest(20, 21), &emptypb.Empty{})
	for _, err := range []error{replicas[0].setBalance(ctx, 10), replicas[0].openStream(ctx)(10), reused} {
		if status.Code(err) != codes.Aborted {
			t.Errorf("a call out of order gets %v", err)
		}
	}
	replicas[2].wantHTTP(t, "200 20", "GET", token, "")

	replicas[2].wantHTTP(t, "200", "PUT", accountToken(6), "1") // the next holder counts from 1
	replicas[0].wantHTTP(t, "200 1", "GET", accountToken(6), "")
}

func testReaderCannotWrite(t *testing.T, replicas []replica) {
	r, reader := replicas[0], granted(fence.Shared, 5, func(f *fence.Fields) { f.Resource = accountLock })
	r.wantHTTP(t, "403 a write needs the exclusive lock", "PUT", reader, "10")
	if err := r.setBalance(grpcContext(t, accountSecret, reader), 10); status.Code(err) != codes.PermissionDenied {
		t.Errorf("the reader's SetBalance returns %v", err)
	}
	r.wantHTTP(t, "200 0", "GET", reader, "")
}

func testStrangerLocksNobodyOut(t *testing.T, replicas []replica) {
	r, madeUp := replicas[0], accountToken(999)
	for _, method := range []string{"GET", "PUT"} {
		if got := callHTTP(method, r.url, "wrong", madeUp, "1"); !strings.HasPrefix(got, "401 ") {
			t.Errorf("%s with a wrong secret gets %q", method, got)
		}
	}

	ctx := grpcContext(t, "wrong", madeUp)
	for _, err := range []error{r.setBalance(ctx, 1), r.openStream(ctx)(1)} {
		if status.Code(err) != codes.Unauthenticated {
			t.Errorf("a call with a wrong secret gets %v", err)
		}
	}

	r.wantHTTP(t, "200 0", "GET", accountToken(5), "")
}

func testHealthChecks(t *testing.T, replicas []replica) {
	if code, body := harness.Fetch(t, http.DefaultClient, strings.Replace(replicas[0].url, "balance", "healthz", 1)); code != http.StatusOK {
		t.Errorf("/healthz answers %d %s", code, body)
	}

	health := healthpb.NewHealthClient(replicas[0].grpc)
	_, errCheck := health.Check(t.Context(), &healthpb.HealthCheckRequest{})
	_, errWatch := must.Get(health.Watch(t.Context(), &healthpb.HealthCheckRequest{})).Recv()
	if errCheck != nil || errWatch != nil {
		t.Errorf("Check returns %v, and Watch %v", errCheck, errWatch)
	}
}

func testDatabaseIsDown(t *testing.T, program string) {
	db := withBalances(t, withRoutine(t, openPostgres(t)))
	r := startReplicas(t, program, db, 1)[0]
	r.wantHTTP(t, "200", "PUT", accountToken(5), "100")

	admin := open(t, "pgx", postgresDSN(postgres.need(t)))
	admin.exec(t, "ALTER DATABASE "+db.name+" ALLOW_CONNECTIONS false")
	admin.exec(t, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = '"+db.name+"'")

	for _, token := range []fence.Token{accountToken(5), accountToken(6)} { // the replica knows only the first
		r.wantHTTP(t, "503 fence: try again", "GET", token, "")
		r.wantHTTP(t, "503 fence: try again", "PUT", token, "110")

		ctx := grpcContext(t, accountSecret, token)
		_, errGet := r.getBalance(ctx)
		for _, err := range []error{errGet, r.setBalance(ctx, 110), r.openStream(ctx)(110)} {
			if s := status.Convert(err); s.Code() != codes.Unavailable || s.Message() != "fence: try again" {
				t.Errorf("a call with token %d gets %v", token.Revision(), err)
			}
		}
	}

	admin.exec(t, "ALTER DATABASE "+db.name+" ALLOW_CONNECTIONS true")
	r.wantHTTP(t, "200 100", "GET", accountToken(6), "")
}

// TestServiceGuide runs "Try it" of docs/guides/fence-a-service.md, with other ports and paths.
func TestServiceGuide(t *testing.T) {
	db, program, out := openPostgres(t), buildAccount(t), t.TempDir()
	credentials := harness.StartProtected(t, 1).NewCredentials(t, "reader", "--lock-prefix", "account")

	// The addresses of HTTP are in the array http, and those of gRPC in grpc.
	script := "trap 'kill $(jobs -p)' EXIT\n"
	here := []string{"bank", newName(), "go build -o /tmp/account .", "", "/tmp/account", program, "127.0.0.1:800$i", "${http[i]}", "127.0.0.1:900$i", "${grpc[i]}"}
	for i := 1; i <= 3; i++ {
		script += fmt.Sprintf("http[%d]=%s grpc[%[1]d]=%[3]s\n", i, harness.FreeAddress(t), harness.FreeAddress(t))
		here = append(here, fmt.Sprint("127.0.0.1:800", i), fmt.Sprintf("${http[%d]}", i))
	}

	script += doccode.Find(t, "fence-a-service", "createdb")
	script += "for a in ${http[@]}; do until curl -s $a/healthz; do sleep 0.1; done; done\n"
	steps := doccode.Steps(doccode.Find(t, "fence-a-service", "former="))
	for i, step := range steps {
		script += fmt.Sprintf("{ %s\n} >%d 2>&1\n", step.Command, i)
	}
	db.shell(t, out, strings.NewReplacer(here...).Replace(script), "COORDD_CREDENTIALS="+credentials)

	for i, step := range steps {
		if err := step.Check(string(must.Get(os.ReadFile(fmt.Sprint(out, "/", i))))); err != nil {
			t.Error(err)
		}
	}
}
