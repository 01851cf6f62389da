package coordd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/coordd/coordd/coordd/certs"
	"github.com/coordd/coordd/coordd/certs/certtest"
	"github.com/coordd/coordd/coordd/internal/cluster/member"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/retry"
)

// writeSecrets replaces a file at once.
func writeSecrets(t *testing.T, file string, lines ...string) string {
	t.Helper()
	check(t, os.WriteFile(file+".new", []byte(strings.Join(lines, "\n")+"\n"), 0o600))
	check(t, os.Rename(file+".new", file))
	return file
}

func secretFile(t *testing.T, lines ...string) string {
	t.Helper()
	return writeSecrets(t, filepath.Join(t.TempDir(), "secret"), lines...)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// withSecret gives a machine a file of its own, and https.
func withSecret(t *testing.T, cfg Config, line string) Config {
	t.Helper()
	cfg.SecretFile, cfg.BcryptCost = secretFile(t, line), 4
	for _, urls := range []*[]string{&cfg.ListenClientURLs, &cfg.AdvertiseClientURLs, &cfg.ListenPeerURLs, &cfg.InitialAdvertisePeerURLs} {
		*urls = member.AllWithTLS(*urls)
	}
	return cfg
}

// serveUntilCleanup returns a server that is ready, and a function that stops it earlier.
func serveUntilCleanup(t *testing.T, cfg Config) (s *Server, stop func()) {
	t.Helper()
	s, err := Start(cfg, quiet)
	check(t, err)
	stop = sync.OnceFunc(s.Stop)
	t.Cleanup(stop)
	select {
	case <-s.Ready():
	case <-time.After(time.Minute):
		t.Fatalf("%s is not ready: %v", cfg.Name, s.Err())
	}
	return s, stop
}

func soon(t *testing.T, what string, holds func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if !retry.Until(ctx, 20*time.Millisecond, holds) {
		t.Fatalf("not within a minute: %s", what)
	}
}

func rootClient(t *testing.T, s *Server, file string) *clientv3.Client {
	t.Helper()
	config, err := secret.RootConfig(file)
	check(t, err)
	client, err := clientv3.New(clientv3.Config{Endpoints: s.ClientURLs(), TLS: config, Logger: zap.NewNop()})
	check(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// libraryConfig is that of any etcd library with ca.pem: it checks the address.
func libraryConfig(t *testing.T, file string) *tls.Config {
	t.Helper()
	keyring, err := secret.Load(file)
	check(t, err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(keyring.ClientCAsPEM())
	return &tls.Config{RootCAs: pool}
}

// dialTLS returns a connection that repeats no calls.
func dialTLS(t *testing.T, url string, config *tls.Config) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(strings.TrimPrefix(url, "https://"), grpc.WithTransportCredentials(credentials.NewTLS(config)))
	check(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn
}

func TestWithoutUsersOnlyTheHolderOfTheSecretIsServed(t *testing.T) {
	t.Parallel()
	line := secret.New()
	cfg := withSecret(t, machine(t, "a"), line)
	first, _ := serveUntilCleanup(t, cfg)
	observing := withSecret(t, machine(t, "o"), line)
	observing.Observe, observing.DataDir = cfg.ListenPeerURLs, ""
	observer, _ := serveUntilCleanup(t, observing)

	for _, s := range []*Server{first, observer} {
		_, err := rootClient(t, s, cfg.SecretFile).Put(t.Context(), "/v2/keys/k", "hidden")
		check(t, err)
		url, config := s.ClientURLs()[0], libraryConfig(t, cfg.SecretFile)
		conn := dialTLS(t, url, config)
		_, errRange := pb.NewKVClient(conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("k")})
		_, errPut := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
		_, errLease := pb.NewLeaseClient(conn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 5})
		_, errUser := pb.NewAuthClient(conn).UserAdd(t.Context(), &pb.AuthUserAddRequest{Name: "root", Password: "p"})
		_, errMembers := pb.NewClusterClient(conn).MemberList(t.Context(), &pb.MemberListRequest{})
		_, errPlan := coordv1.NewVotersClient(conn).Plan(t.Context(), &coordv1.PlanRequest{User: "root", Password: "p"})
		snapshot, err := pb.NewMaintenanceClient(conn).Snapshot(t.Context(), &pb.SnapshotRequest{})
		check(t, err)
		_, errSnapshot := snapshot.Recv()
		for i, err := range []error{errRange, errPut, errLease, errUser, errMembers, errPlan, errSnapshot} {
			if !errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
				t.Errorf("call %d of a stranger: %v", i, err)
			}
		}

		web := &http.Client{Transport: &http.Transport{TLSClientConfig: config}}
		defer web.CloseIdleConnections()
		for request, served := range map[string]bool{
			"GET /health": true, "GET /readyz": true, "GET /metrics": true, "GET /version": true,
			"POST /v3/kv/range": false, "POST /v3/cluster/member/list": false, "POST /coord.v1/voters/plan": false,
			"GET /v2/keys/?recursive=true": false, "PUT /v2/keys/k?value=v": false, "GET /v2/keys/k?wait=true&waitIndex=1": false,
			"GET /v2/members": false, "GET /v2/stats/self": false, "GET /v2/auth/users": false,
		} {
			method, path, _ := strings.Cut(request, " ")
			body := ""
			if strings.HasSuffix(path, "/range") {
				body = `{"key": "aw=="}`
			}
			r, err := http.NewRequestWithContext(t.Context(), method, url+path, strings.NewReader(body))
			check(t, err)
			if strings.HasPrefix(path, "/v2/") {
				r.SetBasicAuth("root", "no password counts while users are off")
			}
			response, err := web.Do(r)
			check(t, err)
			text, _ := io.ReadAll(response.Body)
			response.Body.Close()
			refused := response.StatusCode == http.StatusUnauthorized || strings.Contains(string(text), "user name is empty")
			if served != (response.StatusCode == http.StatusOK) || served == refused {
				t.Errorf("%s of a stranger: %s %.200s", request, response.Status, text)
			}
		}
		response, err := web.Get(strings.Replace(url, "https", "http", 1) + "/version")
		if err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK {
			t.Error("the client port serves without TLS")
		}
	}
}

func TestPeerPortAdmitsOnlyMembers(t *testing.T) {
	t.Parallel()
	line := secret.New()
	cfg := withSecret(t, machine(t, "a"), line)
	serveUntilCleanup(t, cfg)
	own, err := secret.Load(cfg.SecretFile)
	check(t, err)
	other, err := secret.Parse([]byte(secret.New()))
	check(t, err)
	ofMember, err1 := own.MemberCertificate()
	ofServer, err2 := own.ServerCertificate()
	ofOther, err3 := other.MemberCertificate()
	root, err4 := secret.RootConfig(cfg.SecretFile)
	check(t, errors.Join(err1, err2, err3, err4))
	ofRoot, err := root.GetClientCertificate(&tls.CertificateRequestInfo{})
	check(t, err)
	for name, cert := range map[string]*tls.Certificate{"member": &ofMember, "client port": &ofServer, "other secret": &ofOther, "root": ofRoot, "none": {}} {
		conn := dialTLS(t, cfg.ListenPeerURLs[0], &tls.Config{
			RootCAs: own.MemberCAs(), ServerName: secret.ServerName,
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil },
		})
		if _, err := coordpb.NewPeerClient(conn).Members(t.Context(), &coordpb.MembersRequest{}); (err == nil) != (name == "member") {
			t.Errorf("certificate %s: %v", name, err)
		}
	}
}

func TestDisablingUsersPromotesNoConnectedClient(t *testing.T) {
	t.Parallel()
	cfg := withSecret(t, machine(t, "a"), secret.New())
	s, _ := serveUntilCleanup(t, cfg)
	root, ctx := rootClient(t, s, cfg.SecretFile), t.Context()
	_, err1 := root.UserAddWithOptions(ctx, "root", "", &clientv3.UserAddOptions{NoPassword: true})
	_, err2 := root.UserGrantRole(ctx, "root", "root")
	_, err3 := root.UserAdd(ctx, "app", "p")
	_, err4 := root.UserGrantRole(ctx, "app", "root")
	_, err5 := root.AuthEnable(ctx)
	_, err6 := root.Put(ctx, "k", "root needs no password")
	check(t, errors.Join(err1, err2, err3, err4, err5, err6))

	conn := dialTLS(t, s.ClientURLs()[0], libraryConfig(t, cfg.SecretFile))
	login, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "app", Password: "p"})
	check(t, err)
	asApp := metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, login.GetToken())
	watch, err := pb.NewWatchClient(conn).Watch(asApp)
	check(t, err)
	check(t, watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}))
	if created, err := watch.Recv(); err != nil || created.GetCanceled() {
		t.Fatalf("the watch: %v, %v", created, err)
	}

	_, err1 = root.AuthDisable(ctx)
	_, err2 = root.Put(ctx, "k", "hidden")
	check(t, errors.Join(err1, err2))
	if response, err := watch.Recv(); err == nil && !response.GetCanceled() {
		t.Errorf("the watch goes on: %v", response)
	}
	if _, err := pb.NewKVClient(conn).Range(asApp, &pb.RangeRequest{Key: []byte("k")}); !errors.Is(err, rpctypes.ErrGRPCUserEmpty) {
		t.Errorf("a read after users were disabled: %v", err)
	}
}

func TestRemovedSecretLosesItsConnections(t *testing.T) {
	t.Parallel()
	old, next := secret.New(), secret.New()
	for _, keeps := range []string{"observer", "source"} { // the connection is closed from either end
		t.Run("the "+keeps+" keeps the old one", func(t *testing.T) {
			t.Parallel()
			cfg := withSecret(t, machine(t, "a"), old)
			source, _ := serveUntilCleanup(t, cfg)
			observing := withSecret(t, machine(t, "o"), old)
			observing.Observe = cfg.ListenPeerURLs
			observer, _ := serveUntilCleanup(t, observing)
			changes, file := source, cfg.SecretFile
			if keeps == "source" {
				changes, file = observer, observing.SecretFile
			}
			holder, err := secret.RootConfig(secretFile(t, old))
			check(t, err)
			stream, err := coordv1.NewMembersClient(dialTLS(t, changes.ClientURLs()[0], holder)).Observe(t.Context(), &coordv1.ObserveMembersRequest{})
			check(t, err)
			_, err = stream.Recv()
			check(t, err)
			isFed := func() bool { return len(source.replica.Observers.List()) > 0 }
			soon(t, "the observer reports", isFed)

			writeSecrets(t, file, next, old[:40])
			if state := changes.replica.Secret(); !strings.Contains(state.GetError(), "line 2 is damaged") || len(state.GetFingerprints()) != 1 {
				t.Errorf("with a damaged file, it reports %v", state)
			}
			writeSecrets(t, file, next)
			soon(t, "the observer is cut off", func() bool { return !isFed() })
			soon(t, "root is cut off", func() bool {
				_, err := stream.Recv()
				return err != nil
			})
			soon(t, "the source knows why", func() bool { return source.ports.security.peer.LastStranger() != nil })

			writeSecrets(t, cfg.SecretFile, next)
			writeSecrets(t, observing.SecretFile, next)
			soon(t, "the observer returns", isFed)
		})
	}
}

func TestProtectedMachineDoesNotStartWithoutTheSecret(t *testing.T) {
	t.Parallel()
	open := machine(t, "a")
	_, stop := serveUntilCleanup(t, open)
	stop()
	moving := open
	moving.SecretFile, moving.AllowPlain = secretFile(t, secret.New()), true
	_, stop = serveUntilCleanup(t, moving)
	stop()
	_, stop = serveUntilCleanup(t, open) // before the switch, there is a way back
	stop()

	s, stop := serveUntilCleanup(t, moving)
	_, err := connectTo(t, s).MemberUpdate(t.Context(), s.replica.MemberID, member.AllWithTLS(open.ListenPeerURLs))
	check(t, err)
	soon(t, "the switch", func() bool { return s.replica.Secret().GetSwitched() })
	stop()

	founded := withSecret(t, machine(t, "b"), secret.New())
	serveUntilCleanup(t, founded)
	observing := founded
	observing.Observe, observing.DataDir, observing.ListenPeerURLs = founded.ListenPeerURLs, t.TempDir(), nil
	_, stop = serveUntilCleanup(t, observing)
	stop()

	lostByMember, lostByObserver := machine(t, "b"), machine(t, "o")
	lostByMember.DataDir = founded.DataDir
	lostByObserver.DataDir, lostByObserver.Observe = observing.DataDir, open.ListenPeerURLs
	for _, cfg := range []Config{open, lostByMember, lostByObserver} {
		_, errStart := Start(cfg, quiet)
		for _, err := range []error{errStart, Rebuild(t.Context(), cfg, quiet)} {
			if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "give --secret-file again") {
				t.Errorf("%s without the secret: %v", cfg.Name, err)
			}
		}
	}
}

func TestSettingsThatDoNotFitTheSecret(t *testing.T) {
	t.Parallel()
	for want, edit := range map[string]func(*Config){
		"--allow-plain needs --secret-file":    func(c *Config) { c.SecretFile, c.AllowPlain = "", true },
		"not go with --peer-cert-file":         func(c *Config) { c.PeerTLS.CertFile, c.PeerTLS.KeyFile = "c", "k" },
		"--peer-auto-tls":                      func(c *Config) { c.PeerTLS.Auto = true },
		"the other --peer-* flags":             func(c *Config) { c.PeerTLS.TrustedCAFile = "ca" },
		"not go with --auto-tls":               func(c *Config) { c.ClientTLS.Auto = true },
		"not go with --trusted-ca-file":        func(c *Config) { c.ClientTLS.ClientCertAuth = true },
		"members use TLS1.3":                   func(c *Config) { c.TLSMaxVersion = "TLS1.2" },
		"write https://127.0.0.1:1":            func(c *Config) { c.ListenPeerURLs = append(c.ListenPeerURLs, "http://127.0.0.1:1") },
		"write unixs://sock":                   func(c *Config) { c.ListenClientURLs = []string{"unix://sock"} },
		"--join http://127.0.0.1:1 has no TLS": func(c *Config) { c.Join = []string{"http://127.0.0.1:1"} },
		"copy it from another machine":         func(c *Config) { c.SecretFile += "-missing" },
		"line 1 is no secret":                  func(c *Config) { writeSecrets(t, c.SecretFile, "mytoken") },
		"run 'chmod o-rw":                      func(c *Config) { check(t, os.Chmod(c.SecretFile, 0o644)) },
	} {
		cfg := withSecret(t, machine(t, "a"), secret.New())
		edit(&cfg)
		s, err := Start(cfg, quiet)
		if err == nil {
			s.Stop()
		}
		if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestGivenCertificateServesOnlyItsNames(t *testing.T) {
	t.Parallel()
	ca, err := certs.NewCA("public", nil)
	check(t, err)
	pair, err := ca.Issue("given", func(c *x509.Certificate) { certs.SetHosts(c, "store.example.com") })
	check(t, err)
	cfg := withSecret(t, machine(t, "a"), secret.New())
	cfg.ClientTLS = TLS{CertFile: filepath.Join(t.TempDir(), "cert"), KeyFile: filepath.Join(t.TempDir(), "key")}
	check(t, certs.WritePair(cfg.ClientTLS.CertFile, cfg.ClientTLS.KeyFile, pair))
	s, _ := serveUntilCleanup(t, cfg)
	for name, want := range map[string]string{"store.example.com": "given", "": "coordd", "coordd": "coordd", "localhost": "coordd"} {
		config := libraryConfig(t, cfg.SecretFile)
		config.RootCAs.AddCert(ca.Cert)
		config.ServerName = name
		conn, err := tls.Dial("tcp", strings.TrimPrefix(s.ClientURLs()[0], "https://"), config)
		check(t, err)
		if got := conn.ConnectionState().PeerCertificates[0].Subject.CommonName; got != want {
			t.Errorf("name %q gets the certificate %s, want %s", name, got, want)
		}
		conn.Close()
	}
}

// TestAnotherSecretFoundsNoSecondCluster starts a machine whose list names only itself, while a cluster calls it.
func TestAnotherSecretFoundsNoSecondCluster(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	line, running, fresh := secret.New(), newHost(t, "running"), newHost(t, "fresh")
	running.Config, fresh.Config = withSecret(t, running.Config, line), withSecret(t, fresh.Config, line)
	running.Join, fresh.Join = running.ListenPeerURLs, running.ListenPeerURLs
	running.start()
	running.put("fruit")
	running.until("the pause", func(s *Server) bool { // the second machine must not become a voter
		_, err := s.replica.Node.Propose(t.Context(), &coordv1.KeepRequest{Paused: new(true)})
		return err == nil
	})
	running.stop()
	running.Join = slices.Concat(running.Join, fresh.ListenPeerURLs)
	startHosts(running, fresh)
	fresh.awaitKeys("fruit")
	fresh.stop()

	fresh.DataDir, fresh.Join = t.TempDir(), fresh.ListenPeerURLs
	writeSecrets(t, fresh.SecretFile, secret.New())
	fresh.start()
	fresh.awaitReason("calls from 127.0.0.1, and it has another secret")
	for _, h := range []*host{running, fresh} {
		keyring, err := secret.Load(h.SecretFile)
		check(t, err)
		fresh.awaitReason(keyring.Fingerprints()[0])
	}
	writeSecrets(t, fresh.SecretFile, line)
	fresh.awaitKeys("fruit")
}

func TestMachineThatLacksTheSecretSaysSo(t *testing.T) {
	t.Parallel()
	cfg := withSecret(t, machine(t, "a"), secret.New())
	serveUntilCleanup(t, cfg)
	other, none, plain := newHost(t, "other"), newHost(t, "none"), newHost(t, "plain")
	other.Config = withSecret(t, other.Config, secret.New())
	other.Join, none.Join, plain.Join = cfg.ListenPeerURLs, cfg.ListenPeerURLs, []string{strings.TrimPrefix(cfg.ListenPeerURLs[0], "https://")}
	startHosts(other, none, plain)
	for h, want := range map[*host]string{other: "it has another secret", none: "needs --secret-file", plain: "needs --secret-file"} {
		h.until("a wait with «"+want+"», and no advice to do without the cluster", func(s *Server) bool {
			return strings.Contains(s.Waits(), want) && !strings.Contains(s.Waits(), "remove it from --join")
		})
	}
}

// TestRemovedCALosesItsConnections ends with the move of the stopped member from its own certificates to a secret.
func TestRemovedCALosesItsConnections(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	kept, removed := certtest.NewCA(t, dir, "kept"), certtest.NewCA(t, dir, "removed")
	trust := func(file string, cas ...*certtest.CA) string {
		var all []string
		for _, ca := range cas {
			pem, err := os.ReadFile(ca.File)
			check(t, err)
			all = append(all, string(pem))
		}
		return writeSecrets(t, filepath.Join(dir, file), all...)
	}
	withCA := func(name string, ca *certtest.CA) Config {
		cfg, pair := withSecret(t, machine(t, name), ""), ca.Issue(t, dir, name, name, nil)
		cfg.SecretFile = ""
		cfg.PeerTLS = TLS{CertFile: pair.CertFile, KeyFile: pair.KeyFile, TrustedCAFile: trust(name+"-trusts", kept, removed)}
		cfg.ClientTLS = cfg.PeerTLS
		return cfg
	}
	cfg := withCA("source", kept)
	source, stop := serveUntilCleanup(t, cfg)
	streams := map[string]grpc.ServerStreamingClient[coordv1.ObserveMembersResponse]{}
	for name, ca := range map[string]*certtest.CA{"stays": kept, "thief": removed, "leaves": kept} {
		observing := withCA(name, ca)
		observing.Observe, observing.DataDir = cfg.ListenPeerURLs, ""
		serveUntilCleanup(t, observing)
		config, err := observing.ClientTLS.ClientConfig()
		check(t, err)
		streams[name], err = coordv1.NewMembersClient(dialTLS(t, source.ClientURLs()[0], config)).Observe(t.Context(), &coordv1.ObserveMembersRequest{})
		check(t, err)
		_, err = streams[name].Recv()
		check(t, err)
	}
	soon(t, "all observers report", func() bool { return len(source.replica.Observers.List()) == 3 })

	trust("source-trusts", kept)
	trust("leaves-trusts", removed)
	soon(t, "only one observer is left", func() bool {
		left := source.replica.Observers.List()
		return len(left) == 1 && left[0].GetName() == "stays"
	})
	soon(t, "the thief's client is cut off", func() bool {
		_, err := streams["thief"].Recv()
		return err != nil
	})
	soon(t, "the other client sees that", func() bool {
		view, err := streams["stays"].Recv()
		check(t, err)
		return len(view.GetObservers()) == 1 && view.GetObservers()[0].GetName() == "stays"
	})

	stop()
	cfg.ClientTLS, cfg.PeerTLS, cfg.SecretFile = TLS{}, TLS{}, secretFile(t, secret.New())
	source, _ = serveUntilCleanup(t, cfg)
	_, err := rootClient(t, source, cfg.SecretFile).Put(t.Context(), "k", "v")
	check(t, err)
}
