//go:build long

// Package abuse sends bad and excessive requests to a real member, as broken or hostile clients do. The member must
// survive, its memory must stay below the bound of the test and shrink afterwards, and a well-behaved client must get
// a response to every call.
package abuse

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	full   = flag.Bool("full", false, "attack in full strength: more of everything, some minutes")
	server = flag.String("server", "../../bin/coordd", "the server to attack; also a real etcd, to compare")
)

// strength returns the size of an attack, which is larger with -full.
func strength(usual, inFull int) int {
	if *full {
		return inFull
	}
	return usual
}

const (
	waitTimeout = time.Minute // limit for events that must happen, also on a slow machine
	mib         = 1 << 20
	// noise is how much the memory of an idle member may vary.
	noise = 48 * mib
)

// siege is a member under attack, with a well-behaved client.
type siege struct {
	cluster *cluster.Cluster
	member  *cluster.Member
	witness *witness
	tls     *tls.Config // of clients; nil: no TLS
	web     *http.Client
}

func besiege(t *testing.T, flags ...string) *siege {
	t.Helper()
	return besiegeSpec(t, cluster.Spec{Size: 1, Flags: flags}, nil)
}

// besiegeSpec starts a member for a test that runs in parallel with others.
func besiegeSpec(t *testing.T, spec cluster.Spec, config *tls.Config) *siege {
	t.Helper()
	t.Parallel()
	return newSiege(t, spec, config)
}

func newSiege(t *testing.T, spec cluster.Spec, config *tls.Config) *siege {
	t.Helper()
	program, err := filepath.Abs(*server)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	spec.Program, spec.Dir, spec.Plain = program, t.TempDir(), config == nil
	spec.Flags = append([]string{"--enable-pprof"}, spec.Flags...)
	c, err := cluster.Start(ctx, spec)
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{}
	if config != nil {
		transport.TLSClientConfig = config.Clone()
		transport.TLSClientConfig.NextProtos = nil
	}
	s := &siege{cluster: c, member: c.Members[0], tls: config, web: &http.Client{Transport: transport}}
	t.Cleanup(transport.CloseIdleConnections)
	t.Cleanup(func() {
		c.Kill()
		log, err := os.ReadFile(s.member.LogFile)
		for line := range bytes.Lines(log) {
			if !json.Valid(line) {
				t.Errorf("the log has a line that is not JSON: %s", line)
				break
			}
		}
		if t.Failed() {
			t.Logf("log (%v):\n%s", err, log[max(0, len(log)-4096):])
		}
	})
	s.witness = observe(t, s.client(t))
	return s
}

// address returns the address for clients.
func (s *siege) address() string { return hostOf(s.member.ClientURL) }

func hostOf(url string) string { return url[strings.Index(url, "://")+3:] }

func newClient(t testing.TB, cfg clientv3.Config) *clientv3.Client {
	t.Helper()
	cfg.Logger, cfg.DialTimeout = zap.NewNop(), waitTimeout
	c, err := clientv3.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func (s *siege) client(t testing.TB) *clientv3.Client {
	return newClient(t, clientv3.Config{Endpoints: []string{s.member.ClientURL}, TLS: s.tls})
}

// endure runs an attack, waits until the well-behaved client was served, and ends the attack. It may cost at most
// bound bytes of memory.
func (s *siege) endure(t *testing.T, bound int64, attack func(t *testing.T) (end func())) {
	t.Helper()
	before := s.atRest(t)
	s.forgetPeak(t)
	end := attack(t)
	s.witness.await(t, 3)
	peak := s.memory(t, "VmHWM")
	end()
	s.witness.await(t, 3)
	t.Logf("peak memory: %d MiB above the %d MiB before the attack", (peak-before.resident)/mib, before.resident/mib)
	if more := peak - before.resident; more > bound {
		t.Errorf("during the attack, the member needed %d MiB more, want at most %d", more/mib, bound/mib)
	}
	s.recover(t, before)
}

// rest is what an idle member uses.
type rest struct {
	resident, heap int64
	goroutines     int64
}

func (s *siege) atRest(t *testing.T) (r rest) {
	t.Helper()
	r.heap = s.heap(t)
	r.goroutines = s.metric(t, "go_goroutines")
	r.resident = s.memory(t, "VmRSS")
	return r
}

// recover waits until the member uses no more than before the attack.
func (s *siege) recover(t *testing.T, before rest) {
	t.Helper()
	deadline := time.Now().Add(waitTimeout)
	for {
		now := s.atRest(t)
		if now.heap <= before.heap+noise && now.goroutines <= before.goroutines+50 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("after the attack, the member has %d MiB of heap and %d goroutines; before, it had %d MiB and %d",
				now.heap/mib, now.goroutines, before.heap/mib, before.goroutines)
		}
		s.witness.await(t, 1)
	}
}

// heap returns the bytes in live objects.
func (s *siege) heap(t *testing.T) int64 {
	t.Helper()
	s.get(t, "/debug/pprof/heap?gc=1") // collects garbage first
	return s.metric(t, "go_memstats_heap_alloc_bytes")
}

// log returns the member's log.
func (s *siege) log(t *testing.T) string {
	t.Helper()
	log, err := os.ReadFile(s.member.LogFile)
	if err != nil {
		t.Fatal(err)
	}
	return string(log)
}

func (s *siege) get(t *testing.T, path string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, s.member.ClientURL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := s.web.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

func (s *siege) metric(t *testing.T, name string) int64 {
	t.Helper()
	for line := range strings.Lines(s.get(t, "/metrics")) {
		var v float64
		if _, err := fmt.Sscanf(line, name+" %g", &v); err == nil {
			return int64(v)
		}
	}
	t.Fatalf("the member has no metric %s", name)
	return 0
}

// memory returns a line of the process's status in bytes.
func (s *siege) memory(t *testing.T, what string) (bytes int64) {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.member.PID()))
	if err != nil {
		t.Fatalf("the member's process does not exist: %v", err)
	}
	for line := range strings.Lines(string(status)) {
		if _, err := fmt.Sscanf(line, what+": %d kB", &bytes); err == nil {
			return bytes << 10
		}
	}
	t.Fatalf("the member has ended: its status is\n%s", status)
	return 0
}

// forgetPeak resets VmHWM.
func (s *siege) forgetPeak(t *testing.T) {
	t.Helper()
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", s.member.PID()), []byte("5"), 0); err != nil {
		t.Fatal(err)
	}
}

// witness is a well-behaved client. It repeats a put, a get and a watch event until the test ends, and all must
// succeed.
type witness struct {
	rounds atomic.Int64
	failed chan error // the first failure
	stop   func()
}

func observe(t *testing.T, client *clientv3.Client) *witness {
	w := &witness{failed: make(chan error, 1)}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := w.run(ctx, client); err != nil && ctx.Err() == nil {
			w.failed <- err
		}
	})
	w.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(w.stop)
	return w
}

func (w *witness) run(ctx context.Context, client *clientv3.Client) error {
	events := client.Watch(ctx, "/witness")
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for ; ctx.Err() == nil; <-ticker.C {
		if err := w.round(ctx, client, events); err != nil {
			return err
		}
		w.rounds.Add(1)
	}
	return nil
}

func (w *witness) round(ctx context.Context, client *clientv3.Client, events clientv3.WatchChan) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	value := fmt.Sprint(w.rounds.Load())
	var put *clientv3.PutResponse
	err := repeated(ctx, func() (err error) {
		put, err = client.Put(ctx, "/witness", value)
		return err
	})
	if err != nil {
		return fmt.Errorf("put: %w", err)
	}
	var got *clientv3.GetResponse
	err = repeated(ctx, func() (err error) {
		got, err = client.Get(ctx, "/witness")
		return err
	})
	if err != nil {
		return fmt.Errorf("get: %w", err)
	}
	if string(got.Kvs[0].Value) != value {
		return fmt.Errorf("get: %q, want %q", got.Kvs[0].Value, value)
	}
	for {
		select {
		case response, ok := <-events:
			if !ok || response.Err() != nil {
				return fmt.Errorf("watch ended: %w", response.Err())
			}
			if response.Header.Revision >= put.Header.Revision {
				return nil
			}
		case <-ctx.Done():
			return fmt.Errorf("watch: no event: %w", ctx.Err())
		}
	}
}

// repeated repeats a call while the member refuses it because of overload, as the manual recommends.
func repeated(ctx context.Context, call func() error) error {
	again := time.NewTicker(20 * time.Millisecond)
	defer again.Stop()
	for {
		err := call()
		if !errors.Is(err, rpctypes.ErrTooManyRequests) {
			return err
		}
		select {
		case <-again.C:
		case <-ctx.Done():
			return err
		}
	}
}

// await waits for a number of further rounds.
func (w *witness) await(t *testing.T, rounds int64) {
	t.Helper()
	deadline := time.After(2 * waitTimeout)
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for from := w.rounds.Load(); w.rounds.Load() < from+rounds; {
		select {
		case <-tick.C:
		case err := <-w.failed:
			t.Fatalf("a well-behaved client was not served: %v", err)
		case <-deadline:
			t.Fatal("a well-behaved client waits too long")
		}
	}
}
