package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/cmd/coordctl/internal/cli"
	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/diagnose"
	"github.com/coordd/coordd/recipes/credentials"
)

func consoleCommand(f *pflag.FlagSet) cli.Command {
	listen := f.String("listen", "127.0.0.1:2378", "loopback `address` for the browser; port 0 takes a free one")
	noBrowser := f.Bool("no-browser", false, "do not open the page in a browser")
	return cli.Command{
		Use:   "console",
		Short: "Open the web console of a cluster with TLS",
		Long: `Open the web console in a browser, which then needs no CA and shows no warning. Until it is interrupted, the command
forwards a port of this machine to the cluster, over TLS.

It adds no rights: sign in with a user and its password, such as those from 'coordctl credentials new alice --role root'.
To use a browser on another machine, run there: ssh -L 2378:127.0.0.1:2378 THIS-MACHINE

The Keys screen exports a prefix at one revision, as JSON: "revision", and a list "keys" of objects with "key" and "value".
Binary data is in "key_base64" and "value_base64". Import reads such a file or the output of 'coordctl get -w json', in
UTF-8 or in UTF-16 with a byte-order mark, and never deletes a key. In a key's name, \u{a0} stands for an invisible
character and \x{ff} for a byte that is not text. Type them as shown. Any other backslash stands for itself.`,
		Example: `  coordctl console
  coordctl --credentials alice console --no-browser`,
		Formats: "simple",
		Check: func(r cli.Request) error {
			if host, _, err := net.SplitHostPort(*listen); err != nil || !cli.IsLoopback(host) {
				return exit.BadArguments("--listen is %q: give a loopback address and a port, such as 127.0.0.1:2378; the page has no TLS", *listen)
			}
			if r.HasLoginFlags() {
				return exit.BadArguments("console passes on no --user, --auth-jwt-token or --cert: sign in on the page")
			}
			return nil
		},
		Run: func(r cli.Request) error { return serveConsole(r, *listen, !*noBrowser) },
	}
}

func serveConsole(r cli.Request, address string, browse bool) error {
	cfg, err := r.Config()
	if err != nil {
		return err
	}
	if len(r.Addresses) == 0 {
		return clientv3.ErrNoAvailableEndpoints
	}
	f := &forwarder{endpoints: r.Addresses, secure: cfg.TLS.Clone(), timeout: r.DialTimeout()}
	if f.secure != nil {
		f.secure.GetClientCertificate = nil // every user of this machine can reach the port, and none may become root
	}
	conn, err := f.dial(r.Ctx, "", "")
	if err != nil {
		if missing := r.DiagnoseSecret(r.Ctx, r.Addresses...); missing != nil {
			err = missing
		}
		return exit.WithCode(exit.BadConnection, err)
	}
	conn.Close()
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	r.Ctx = r.Cmd.Context() // from now on, it waits for a cluster that is down
	defer r.UntilInterrupted()()
	page := "http://" + listener.Addr().String() + "/console/"
	fmt.Fprintln(r.Stdout, page)
	r.Notef("Open this page in a browser. %sCtrl-C ends it.", howToSignIn(r.Session, cfg.Username))
	if browse {
		openBrowser(page)
	}
	server := &http.Server{Handler: f.handler(), ReadHeaderTimeout: time.Minute}
	defer context.AfterFunc(r.Ctx, func() { server.Close() })()
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

func howToSignIn(s *cli.Session, user string) string {
	switch {
	case s.Folder != "":
		return fmt.Sprintf("Sign in as %s, with the password in %s. ", user, filepath.Join(s.Folder, credentials.PasswordFile))
	case s.SecretFile != "":
		return "To sign in, you need a user: `coordctl credentials new alice --role root` writes its password to alice/password. "
	}
	return ""
}

// forwarder passes the requests of a browser on to a member. It stays with that member until it cannot connect.
type forwarder struct {
	endpoints []string
	secure    *tls.Config
	timeout   time.Duration // to connect to one endpoint
	current   atomic.Int32  // index of the endpoint that has answered last
}

func (f *forwarder) handler() http.Handler {
	proxy := &httputil.ReverseProxy{
		Rewrite:       func(p *httputil.ProxyRequest) { p.Out.URL.Scheme, p.Out.URL.Host = "http", "member" }, // dial adds TLS
		Transport:     &http.Transport{DialContext: f.dial, DisableKeepAlives: true},                          // each handshake shows a frozen member
		FlushInterval: -1,                                                                                     // the page reads streams
		ErrorLog:      log.New(io.Discard, "", 0),                                                             // the page shows a stream that breaks
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
		ModifyResponse: func(response *http.Response) error {
			response.Header.Del("Access-Control-Allow-Origin")
			return nil
		},
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Other pages in the browser can call this port: by their own origin, or by a name that they resolve to it.
		if origin := r.Header.Get("Origin"); !cli.IsLoopback((&url.URL{Host: r.Host}).Hostname()) || origin != "" && origin != "http://"+r.Host {
			http.Error(w, "only the console itself may use this port, at a loopback address", http.StatusForbidden)
			return
		}

		// Otherwise the first part of an answer closes the request's body. If the proxy still reads that, it cuts the stream.
		_ = http.NewResponseController(w).EnableFullDuplex() // HTTP/1 supports it
		proxy.ServeHTTP(w, r)
	})
}

func (f *forwarder) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	var problems []string
	first := int(f.current.Load())
	for i := range f.endpoints {
		at := (first + i) % len(f.endpoints)
		conn, err := f.dialMember(ctx, f.endpoints[at])
		if err == nil {
			f.current.Store(int32(at))
			return conn, nil
		}
		problems = append(problems, fmt.Sprintf("%s: %v", f.endpoints[at], err))
	}
	return nil, errors.New("no member answers: " + strings.Join(problems, "; "))
}

func (f *forwarder) dialMember(ctx context.Context, endpoint string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	conn, err := diagnose.Dial(ctx, endpoint, f.secure, "http/1.1")
	if encrypted, ok := conn.(*tls.Conn); ok {
		if err := encrypted.HandshakeContext(ctx); err != nil {
			conn.Close()
			return nil, err
		}
	}
	return conn, err
}
