// Command connect uses connect-go with Go's own HTTP client, which offers HTTP/2 and HTTP/1.1, and fails on a wrong
// answer. It compresses its requests.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"connectrpc.com/connect"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func main() {
	log.SetFlags(0)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	s := dial(ctx, os.Getenv("ENDPOINT"))

	s.put("connect/key", "one", 0)
	s.expect("connect/key", "one")

	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("connect/watched")}}
	watch := open[pb.WatchResponse](s, "Watch/Watch", &pb.WatchRequest{RequestUnion: create})
	if created, err := watch.Receive(); err != nil || !created.Created {
		log.Fatalf("watch: %v, %v", created, err)
	}
	s.put("connect/watched", "seen", 0)
	if seen, err := watch.Receive(); err != nil || len(seen.Events) != 1 || string(seen.Events[0].Kv.Value) != "seen" {
		log.Fatalf("watch: %v, %v", seen, err)
	}
	if err := watch.CloseRequest(); err != nil {
		log.Fatal("close the watch: ", err)
	}

	lease := call[pb.LeaseGrantResponse](s, "Lease/LeaseGrant", &pb.LeaseGrantRequest{TTL: 10}).ID
	s.put("connect/leased", "here", lease)
	keepalive := open[pb.LeaseKeepAliveResponse](s, "Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: lease})
	if kept, err := keepalive.Receive(); err != nil || kept.TTL != 10 {
		log.Fatalf("keepalive: %v, %v", kept, err)
	}
	call[pb.LeaseRevokeResponse](s, "Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: lease})
	s.expect("connect/leased", "")
}

// store is a server. A call that fails ends the program.
type store struct {
	ctx      context.Context
	endpoint string
	http     *http.Client
	token    string // of the user; empty without users
}

// dial logs in if the endpoint has TLS.
func dial(ctx context.Context, endpoint string) *store {
	transport := &http.Transport{Protocols: new(http.Protocols)}
	s := &store{ctx: ctx, endpoint: endpoint, http: &http.Client{Transport: transport}}
	if !strings.HasPrefix(endpoint, "https:") {
		transport.Protocols.SetUnencryptedHTTP2(true)
		return s
	}
	transport.Protocols.SetHTTP1(true)
	transport.Protocols.SetHTTP2(true)
	transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
	if ca, err := os.ReadFile(os.Getenv("CACERT")); !transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(ca) {
		log.Fatal("no certificate in CACERT: ", err)
	}
	login := &pb.AuthenticateRequest{Name: os.Getenv("USERNAME"), Password: os.Getenv("PASSWORD")}
	s.token = call[pb.AuthenticateResponse](s, "Auth/Authenticate", login).Token
	return s
}

func method[Request, Response any](s *store, name string) *connect.Client[Request, Response] {
	return connect.NewClient[Request, Response](s.http, s.endpoint+"/etcdserverpb."+name, connect.WithGRPC(), connect.WithSendGzip())
}

func call[Response, Request any](s *store, name string, request *Request) *Response {
	r := connect.NewRequest(request)
	r.Header().Set("token", s.token)
	answer, err := method[Request, Response](s, name).CallUnary(s.ctx, r)
	if err != nil {
		log.Fatalf("%s: %v", name, err)
	}
	return answer.Msg
}

// open opens a stream and sends a request.
func open[Response, Request any](s *store, name string, request *Request) *connect.BidiStreamForClient[Request, Response] {
	stream := method[Request, Response](s, name).CallBidiStream(s.ctx)
	stream.RequestHeader().Set("token", s.token)
	_ = stream.Send(request) // if it fails, Receive returns the reason
	return stream
}

func (s *store) put(key, value string, lease int64) {
	call[pb.PutResponse](s, "KV/Put", &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease})
}

// expect checks that the key has the value; empty: does not exist.
func (s *store) expect(key, value string) {
	var got string
	for _, kv := range call[pb.RangeResponse](s, "KV/Range", &pb.RangeRequest{Key: []byte(key)}).Kvs {
		got = string(kv.Value)
	}
	if got != value {
		log.Fatalf("%s is %q, want %q", key, got, value)
	}
}
