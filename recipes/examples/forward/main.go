// Command forward is a web service of which only the leader does the work. The other copies forward their requests to it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

const (
	election = "web"
	// forwardedHeader marks a request that a follower has passed on. Nobody passes it on again, so it cannot go in circles.
	forwardedHeader = "Forwarded-To-Leader"
)

func main() {
	folder := flag.String("credentials", "", "a directory from 'coordctl credentials new' (default: $COORDD_CREDENTIALS)")
	listen := flag.String("listen", "127.0.0.1:0", "an address at which the other copies can reach this one")
	flag.Parse()
	if err := run(*folder, *listen); err != nil {
		log.Fatal(err)
	}
}

func run(folder, listen string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := recipes.Connect(ctx, folder)
	if err != nil {
		return err
	}
	defer client.Close()

	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	s := &service{client: client, address: listener.Addr().String()}
	server := &http.Server{Handler: s, ReadHeaderTimeout: 10 * time.Second}
	defer server.Close()
	go func() {
		log.Print(server.Serve(listener))
		stop()
	}()
	log.Print("listening at ", s.address)

	for {
		err := recipes.Lead(ctx, client, election, s.address, s.lead)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil && !errors.Is(err, recipes.ErrLost) {
			return err
		}
	}
}

type service struct {
	client  *clientv3.Client
	address string
	token   atomic.Pointer[fence.Token] // nil unless this process leads
}

// lead lets this process do the work until its term ends.
func (s *service) lead(ctx context.Context, token fence.Token) error {
	s.token.Store(&token)
	defer s.token.Store(nil)
	log.Print("leading")
	<-ctx.Done()
	return nil
}

func (s *service) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if token := s.token.Load(); token != nil {
		// Your work goes here. Send the token with each write, because the term can end during a request.
		fmt.Fprintln(w, s.address, "has done the work")
		return
	}

	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	defer cancel()
	leader, err := recipes.Leader(ctx, s.client, election)

	// After a crash and a restart, the store names this address until the old process's TTL has passed. Nobody leads meanwhile.
	if err != nil || leader == s.address || r.Header.Get(forwardedHeader) != "" {
		w.Header().Set("Retry-After", "1")
		http.Error(w, "no leader is available; try again", http.StatusServiceUnavailable)
		return
	}

	proxy := httputil.ReverseProxy{Rewrite: func(forwarded *httputil.ProxyRequest) {
		forwarded.SetURL(&url.URL{Scheme: "http", Host: leader})
		forwarded.Out.Header.Set(forwardedHeader, "1")
	}}
	proxy.ServeHTTP(w, r)
}
