package httpapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"google.golang.org/grpc/metadata"
)

// TestScrapesAreBounded checks that a client who does not read the metrics cannot ask for them again and again, and that
// another one still gets them.
func TestScrapesAreBounded(t *testing.T) {
	begun, read := make(chan struct{}), make(chan struct{})
	handler := boundScrapes(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/unread" {
			begun <- struct{}{}
			<-read
		}
	}), func(ctx context.Context) string { return metadata.ValueFromIncomingContext(ctx, "authorization")[0] })
	ask := func(user, path string) int {
		r, w := httptest.NewRequest(http.MethodGet, path, nil), httptest.NewRecorder()
		r.Header.Set("Authorization", user)
		handler.ServeHTTP(w, r)
		return w.Code
	}
	answers := make(chan int)
	for range scrapesOfUser {
		go func() { answers <- ask("alice", "/unread") }()
		<-begun
	}
	if got := ask("alice", "/"); got != http.StatusTooManyRequests {
		t.Errorf("a client with %d unread answers got status %d, want 429", scrapesOfUser, got)
	}
	if got := ask("bob", "/"); got != http.StatusOK {
		t.Errorf("another client got status %d, want 200", got)
	}
	close(read)
	for range scrapesOfUser {
		if got := <-answers; got != http.StatusOK {
			t.Errorf("the first client got status %d, want 200", got)
		}
	}
	if got := ask("alice", "/"); got != http.StatusOK {
		t.Errorf("after it has read the answers, the client got status %d, want 200", got)
	}
}
