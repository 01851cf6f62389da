package cluster

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

// A member can begin its stream while the forwarder still reads the request.
func TestForwarderKeepsAStreamThatBeginsEarly(t *testing.T) {
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		_ = control.EnableFullDuplex()
		fmt.Fprintln(w, "begun")
		_ = control.Flush()
		_, _ = io.Copy(w, r.Body)
	}))
	t.Cleanup(member.Close)
	forwarding := httptest.NewServer((&forwarder{endpoints: []string{member.URL}, timeout: time.Minute}).handler())
	t.Cleanup(forwarding.Close)

	rest, send := io.Pipe()
	defer time.AfterFunc(20*time.Second, func() { send.Close() }).Stop() // ends a test that hangs
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, forwarding.URL, io.MultiReader(strings.NewReader("first "), rest))
	testenv.Must(t, err)
	response, err := forwarding.Client().Do(request)
	testenv.Must(t, err)
	defer response.Body.Close()

	stream := bufio.NewReader(response.Body)
	_, err = stream.ReadString('\n')
	testenv.Must(t, err)
	fmt.Fprint(send, "second")
	send.Close()

	if got, err := io.ReadAll(stream); string(got) != "first second" || err != nil {
		t.Errorf("the stream goes on with %q: %v", got, err)
	}
}
