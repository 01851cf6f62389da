package agent

import (
	"bufio"
	"io"
	"net/http"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/retry"
)

// openConsole makes the requests of the console's page Rollouts until the benchmark ends, and counts them with their answers.
func (s *site) openConsole() {
	root := s.configOf(-1)
	login, err := s.operator.Authenticate(s.Context(), root.Username, root.Password)
	testenv.Must(s, err)
	browser := &http.Client{Transport: &http.Transport{TLSClientConfig: root.TLS}}
	get := func(path string, read func(io.Reader)) {
		request, _ := http.NewRequestWithContext(s.Context(), http.MethodGet, root.Endpoints[0]+path, nil) // the URL is valid
		request.Header = http.Header{"Authorization": {login.Token}, "Accept-Encoding": {"gzip"}}
		s.console.add(cost{requests: 1})
		resp, err := browser.Do(request)
		if err != nil {
			return // the page tries again
		}
		defer resp.Body.Close()
		if resp.StatusCode == http.StatusUnauthorized || resp.StatusCode == http.StatusBadRequest {
			s.Errorf("%s: %s", path, resp.Status)
		}
		read(resp.Body)
	}
	// load is that of state.js, and of health.js.
	load := func(path string, every time.Duration, changed <-chan struct{}) {
		for s.Context().Err() == nil {
			began, due := time.Now(), time.After(every)
			get(path, func(body io.Reader) {
				size, _ := io.Copy(io.Discard, body) // a part counts too
				s.console.add(cost{kB: float64(size) / 1000})
			})
			retry.Sleep(s.Context(), min(time.Second+10*time.Since(began), 20*time.Second))
			select {
			case <-changed:
			case <-due:
			case <-s.Context().Done():
			}
		}
	}
	changed := make(chan struct{}, 1)
	follow := func(body io.Reader) {
		for lines := bufio.NewScanner(body); lines.Scan(); {
			s.console.add(cost{kB: float64(len(lines.Bytes())) / 1000})
			select {
			case changed <- struct{}{}:
			default:
			}
		}
	}
	s.running.Go(func() {
		for retry.Sleep(s.Context(), time.Second) {
			get("/locksmith/v1/changes", follow)
		}
	})
	s.running.Go(func() { load("/status/v1", 4*time.Second, nil) })
	s.running.Go(func() { load("/console/status", 5*time.Second, nil) })
	s.running.Go(func() { load("/locksmith/v1/rollout/list?group="+crowdGroup, 30*time.Second, nil) })
	s.running.Go(func() { load("/locksmith/v1/rollout/status?limit=50&group="+crowdGroup, 4*time.Second, changed) })
}
