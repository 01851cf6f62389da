package recipes_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/fence"
)

// The error of a call and the events of a session, which WithLock logs, say why there is no connection.
func TestProgramLearnsWhyItCannotConnect(t *testing.T) {
	t.Parallel()
	protected := httptest.NewUnstartedServer(http.NotFoundHandler())
	protected.EnableHTTP2 = true
	protected.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	protected.StartTLS()
	t.Cleanup(protected.Close)
	open := coordtest.Start(t).Listen(t)

	for name, row := range map[string]struct{ endpoint, want string }{
		"no credentials": {protected.Listener.Addr().String(), "without TLS: pass a credentials directory to recipes.Connect, or name it in COORDD_CREDENTIALS"},
		"no CA":          {protected.URL, "give the certificate of the CA that signed it"},
		"no TLS":         {strings.Replace(open, "http:", "https:", 1), "the server does not use TLS"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			client, err := connection.Open(t.Context(), []string{row.endpoint}, connection.Identity{})
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()

			// A busy machine can need several tries until the connection has failed and its error is read.
			await := func(what string, failure func(context.Context) error) {
				for end := time.Now().Add(time.Minute); ; {
					ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
					err := failure(ctx)
					cancel()
					if errors.Is(err, context.DeadlineExceeded) && strings.Contains(err.Error(), row.want) {
						return
					}
					if time.Now().After(end) {
						t.Fatalf("%s: %v, want a timeout with %q", what, err, row.want)
					}
				}
			}

			await("WithLock", func(ctx context.Context) error {
				return recipes.WithLock(ctx, client, "it", func(context.Context, fence.Token) error { return nil })
			})
			await("Leader", func(ctx context.Context) error {
				_, err := recipes.Leader(ctx, client, "it")
				return err
			})
			await("the event before a deadline", func(context.Context) (reported error) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				_, _ = recipes.NewSession(ctx, client, &recipes.SessionOptions{TTLSeconds: 1, Notify: func(e recipes.Event) {
					reported = e.Err
					cancel()
				}})
				return reported
			})
		})
	}
}
