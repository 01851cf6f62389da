package coordd

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/proto/storeerr"
)

func dialClient(t *testing.T, url string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient(strings.TrimPrefix(url, "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// TestEtcdsClientPassesAWaitingMachine uses a client without any of our options. It repeats no write after other errors.
func TestEtcdsClientPassesAWaitingMachine(t *testing.T) {
	waiting, serving := newHost(t, "waiting"), newHost(t, "serving")
	waiting.Join = []string{waiting.ListenPeerURLs[0], freeURL(t)}
	startHosts(waiting, serving)
	var endpoints []string
	for h, state := range map[*host]func(*Server) bool{waiting: func(s *Server) bool { return s.Waits() != "" }, serving: isReady} {
		h.until("the start", state)
		endpoints = append(endpoints, h.server.ClientURLs()...)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for range 20 {
		if _, err := client.Put(t.Context(), "k", "v"); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWaitingMachineTellsClientsWhy(t *testing.T) {
	cfg, absent := machine(t, "m"), freeURL(t)
	cfg.Join = []string{cfg.ListenPeerURLs[0], absent}
	server, err := Start(cfg, quiet)
	if err != nil {
		t.Fatal(err)
	}
	defer server.Stop()
	url := server.ClientURLs()[0]
	_, err = pb.NewKVClient(dialClient(t, url)).Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
	if err = storeerr.Status(err).Err(); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), absent) {
		t.Errorf("a put: %v; want Unavailable with %s", err, absent)
	}
	if !strings.Contains(err.Error(), "m reports: ") {
		t.Errorf("the error does not name the machine: %v", err)
	}
	if !strings.Contains(server.Waits(), absent) {
		t.Errorf("the machine waits for %q, want %s", server.Waits(), absent)
	}
	for path, want := range map[string]string{
		"/livez": "ok\n", "/readyz": storeerr.JoiningText, "/health": `{"health":"false"`, "/v3/kv/range": `{"code":14`, "/v2/keys/k": `{"code":14`,
	} {
		response, err := http.Get(url + path)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(response.Body)
		response.Body.Close()
		refuses := response.StatusCode == http.StatusServiceUnavailable && strings.Contains(string(body), absent)
		if !strings.HasPrefix(string(body), want) || refuses == (path == "/livez") {
			t.Errorf("%s: %s, %s", path, response.Status, body)
		}
	}
}

// TestClientOfJoiningMachineGetsNoError sends a request to a machine that finds its cluster at once.
func TestClientOfJoiningMachineGetsNoError(t *testing.T) {
	voter, m := newJoiner(t, "voter"), newJoiner(t, "m")
	voter.await(false)
	m.Join, m.ListenClientURLs = voter.ListenPeerURLs, []string{freeURL(t)}
	m.AdvertiseClientURLs = m.ListenClientURLs
	search, err := Start(m.Config, quiet)
	if err != nil {
		t.Fatal(err)
	}
	answered := make(chan error, 1)
	go func() {
		response, err := http.Get(search.ClientURLs()[0] + "/version")
		if err == nil {
			response.Body.Close()
			if response.StatusCode != http.StatusOK {
				err = errors.New(response.Status)
			}
		}
		answered <- err
	}()
	<-search.Failed()
	m.Sockets, err = search.Ports()
	search.Stop()
	if err != nil {
		t.Fatal(err)
	}
	m.await(true)
	if err := <-answered; err != nil {
		t.Error(err)
	}
}
