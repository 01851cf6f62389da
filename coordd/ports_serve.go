package coordd

import (
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/coordd/coordd/coordd/clientconn"
	"github.com/coordd/coordd/coordd/httpapi"
	"github.com/coordd/coordd/coordd/tlsconfig"
)

const (
	// headerTimeout limits how long an HTTP client may take to send the request header.
	headerTimeout = 10 * time.Second
	// headerBytes limits the size of an HTTP request header.
	headerBytes = 64 << 10
	// idleTimeout is how long an idle HTTP connection stays open.
	idleTimeout = 5 * time.Minute
)

func httpServer(handler http.Handler, log *slog.Logger) *http.Server {
	return &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    headerBytes,
		ConnContext:       httpapi.WithConn,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug), // errors that clients cause
	}
}

// serve accepts a listener's connections with the protocols of its URLs and the certificates of
// source. The functions serve the connections of one protocol each; nil if the listener does not have it.
func (p *ports) serve(
	l *listener, source *tlsconfig.Source, places *clientconn.Places, grpc, http func(net.Listener) error,
) *httpapi.Splitter {
	accepts := httpapi.Accepts{Clear: l.clear, GRPC: l.grpc, HTTP: l.http}
	if l.secure {
		accepts.TLS = source.Server(httpapi.Protocols(l.grpc, l.http)...)
	}
	splitter := httpapi.NewSplitter(l, accepts, places, p.log)
	p.run(splitter.Run)
	if grpc != nil {
		p.run(func() error { return grpc(splitter.GRPC()) })
	}
	if http != nil {
		p.run(func() error { return http(splitter.HTTP()) })
	}
	return splitter
}
